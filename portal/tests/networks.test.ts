// Networks, security groups, NICs and inbound access. The tests run in order on one site. No VM is started, and no network
// is encrypted, because WireGuard may be unavailable. A network changes its host's firewall, so `portal/test` runs this
// file in a network namespace, which has room for one host.

// Each module uses the objects that earlier ones have created.
import "./networks/overlay.ts";
import "./networks/physical.ts";
import "./networks/search.ts";
import "./networks/security-groups.ts";
import "./networks/diagnostics.ts";
import "./networks/inbound.ts";
import "./networks/pages.ts";
import "./networks/permissions.ts";
import "./networks/deletion.ts";
import "./networks/required-group.ts";
import "./networks/dhcp.ts";
import "./networks/topology.ts";
import "./networks/hosts.ts";
