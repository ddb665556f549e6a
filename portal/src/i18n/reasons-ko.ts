// Korean translations of the reasons that the server gives. Other text stays English, such as errors from guests, storage and the OS.

import { ADMIN_REASONS } from "./admin-reasons-ko.ts";
import { BACKUP_REASONS } from "./backup-reasons-ko.ts";

const REASONS: readonly (readonly [RegExp, string])[] = [
  [
    /\bthe site would have no quorum without it, because other voters are down or stopping \(([^)]*)\); bring them back online, or delete them first/g,
    "다른 투표 호스트($1)가 중지되었거나 중지 중이어서 이 호스트가 없으면 쿼럼을 잃습니다. 먼저 해당 호스트를 복구하거나 삭제하세요",
  ],
  [
    /\bthe site would have no quorum without it; bring another host online, and in a site of two hosts move the vote with (.+)/g,
    "이 호스트가 없으면 쿼럼을 잃습니다. 다른 호스트를 시작하고, 호스트가 두 대인 사이트에서는 다음 명령으로 투표권을 옮기세요: $1",
  ],
  ...BACKUP_REASONS,
  ...ADMIN_REASONS,
  // Why the scheduler rejected a host. Longer patterns come before their substrings.
  [/\bthe cluster is in maintenance and starts highly available VMs only\b/g, "클러스터가 유지 보수 중이라 고가용성 가상 머신만 시작"],
  [/\bit is a witness, but only a learner now: it does not vote, and runs no guests/g, "감시 호스트이지만 지금은 투표하지 않습니다"],
  [/\bit is a witness: it votes, and runs no guests/g, "감시 호스트입니다. 투표만 하고 게스트는 실행하지 않습니다"],
  [/\bis a witness\b/g, "감시 호스트"],
  [/\bis shutting down\b/g, "종료 중"],
  [/\bin maintenance\b/g, "유지 보수 중"],
  [/\bhas not reported yet\b/g, "아직 보고 없음"],
  [
    /\bits disks are not ready yet; see `quorate job list --all`, and try again/g,
    "디스크가 아직 준비되지 않았습니다. 작업 목록을 확인한 뒤 다시 시도하십시오",
  ],
  [/\bits host (\S+) is not responding\b/g, "$1 호스트가 응답하지 않습니다"],
  [/\b(?:is )?not responding\b/g, "응답 없음"],
  [/\bthe guest already runs there\b/g, "현재 실행 중인 호스트"],
  [/\bit has no label (\S+)/g, "$1 레이블 없음"],
  [/\bits CPU does not support model (\S+)/g, "CPU가 $1 모델을 지원하지 않음"],
  [/(\d+) vCPUs requested, but it has (\d+) CPU threads/g, "vCPU $1개 필요, CPU 스레드 $2개"],
  [/(\d+) vCPUs requested, (\d+) of (\d+) free/g, "vCPU $1개 필요, $3개 중 $2개 남음"],
  [/(\d+) MiB (?:of memory )?requested, (\d+) of (\d+) MiB free/g, "메모리 $1 MiB 필요, $3 MiB 중 $2 MiB 남음"],
  [/\band (\d+) more hosts?\b/g, "외 호스트 $1대"],
  [/\bits cluster has no host\b/g, "클러스터에 호스트가 없습니다"],
  [/\bcannot be opened on this host\b/g, "이 호스트에서 열 수 없음"],
  [/ resolves to (.+?), which(?= is not under an allowed path)/g, " (실제 경로 $1)"],
  [/ is not under an allowed path of this host\b/g, ": 이 호스트에서 허용된 경로가 아님"],
  [
    /\bupload it with `quorate disk upload` and specify it as disk:NAME, or add its directory to allowed_paths in hostd\.toml and restart hostd \(keep the current entries: /g,
    "`quorate disk upload`로 업로드한 뒤 disk:NAME으로 지정하거나, hostd.toml의 allowed_paths에 디렉터리를 추가한 뒤 hostd를 다시 시작하십시오 (유지할 현재 항목: ",
  ],
  [
    /\bmove it, or add its directory to allowed_paths in hostd\.toml and restart hostd \(keep the current entries: /g,
    "파일을 옮기거나, hostd.toml의 allowed_paths에 디렉터리를 추가한 뒤 hostd를 다시 시작하십시오 (유지할 현재 항목: ",
  ],
  [/("[^"]*") must be an absolute path without \. or \.\. components/g, "$1: /로 시작하고 . 또는 ..가 없는 경로를 입력하십시오"],
  // Networks.
  [/\bit has not reported the status of its networks yet/g, "네트워크 상태를 아직 보고하지 않음"],
  [/\bnetwork (\S+) failed: /g, "$1 네트워크 구성 실패: "],
  [/\bmost hosts cannot be reached over its overlay/g, "오버레이로 대부분의 호스트에 연결할 수 없음"],
  [
    /\ball (\d+) addresses of (\S+) are in use; delete a NIC, or use another network/g,
    "$2 서브넷의 주소 $1개가 모두 사용 중입니다. NIC를 제거하거나 다른 네트워크를 사용하십시오",
  ],
  [
    /\baddress (\S+) is in use by (.+); choose another, or omit it to get a free one/g,
    "$1 주소는 사용 중입니다: $2. 다른 주소를 입력하거나 비워 두십시오",
  ],
  [/\banother NIC of this VM\b/g, "이 가상 머신의 다른 NIC"],
  [
    /\bits subnet cannot change while addresses are assigned to (.+); create another network and move the NICs to it/g,
    "주소가 할당된 동안에는 서브넷을 변경할 수 없습니다: $1. 다른 네트워크를 생성한 뒤 NIC를 옮기십시오",
  ],
  [
    /\bits MTU and encryption cannot change under running or suspended guests; first stop /g,
    "실행 중이거나 일시 중단된 게스트가 있으면 MTU와 암호화를 변경할 수 없습니다. 먼저 중지하십시오: ",
  ],
  [
    /\bit is in use by (.+); remove these NICs or move them to another network first/g,
    "사용 중입니다: $1. 먼저 NIC를 제거하거나 다른 네트워크로 옮기십시오",
  ],
  [/\bit is in use by the template of pool (\S+); delete the pool first/g, "$1 풀의 템플릿에서 사용 중입니다. 먼저 풀을 삭제하십시오"],
  // Physical networks.
  [/\bthe uplink of network (\S+) has no link/g, "$1 네트워크의 업링크에 링크가 없음"],
  [/\bit lacks the required network ([a-z0-9-]+)/g, "필수 네트워크 $1 없음"],
  [/\bits uplink has no link; check the cable and the switch port/g, "업링크에 링크가 없습니다. 케이블과 스위치 포트를 확인하십시오"],
  [
    /\bits MTU cannot change under running or suspended guests; first stop /g,
    "실행 중이거나 일시 중단된 게스트가 있으면 MTU를 변경할 수 없습니다. 먼저 중지하십시오: ",
  ],
  [
    /\bits profile (\S+) is in use by (.+); remove these NICs or move them to another profile first/g,
    "$1 프로파일은 사용 중입니다: $2. 먼저 NIC를 제거하거나 다른 프로파일로 옮기십시오",
  ],
  [
    /\bits profile (\S+) is a trunk, so it must stay untagged; remove the trunk first/g,
    "$1 프로파일이 트렁크이므로 VLAN을 지정할 수 없습니다. 먼저 트렁크를 제거하십시오",
  ],
  [/\bit has no profile (\S+); (`[^`]+`) lists its profiles/g, "$1 프로파일이 없습니다. 프로파일 목록: $2"],
  [
    /\bnetwork (\S+) already has (VLAN \d+) on this uplink; use that network/g,
    "$1 네트워크가 이 업링크의 $2 세그먼트를 사용 중입니다. 그 네트워크를 사용하십시오",
  ],
  [
    /\bnetwork (\S+) already has the untagged segment on this uplink; use that network/g,
    "$1 네트워크가 이 업링크의 태그 없는 세그먼트를 사용 중입니다. 그 네트워크를 사용하십시오",
  ],
  [
    /\bit is not the untagged network on (\S+); choose another name/g,
    "$1 브리지의 태그 없는 네트워크가 아닙니다. 다른 이름을 입력하십시오",
  ],
  [
    /\bits NIC (\S+) would come up on (\S+), because it changes its network or profile only at the next start; stop the VM first, or unplug the NIC and add it again/g,
    "네트워크와 프로파일 변경은 다음 시작 때 적용되므로 $1 NIC가 $2에 연결됩니다. 먼저 가상 머신을 중지하거나 NIC를 제거한 뒤 다시 추가하십시오",
  ],
  // The results of a connectivity check.
  [/\bit is down, and was not checked/g, "호스트가 중지되어 점검하지 못했습니다"],
  [
    /\bit exchanges no frames with ([^:;]+); check the VLANs between their switches/g,
    "다음 호스트와 프레임을 주고받지 못합니다: $1. 스위치 사이의 VLAN을 확인하십시오",
  ],
  [/\bit exchanges no frames with ([^:;]+): /g, "다음 호스트와 프레임을 주고받지 못합니다: $1. "],
  [
    /\bframes of (\d+) bytes are lost, and the largest probe that passes has (\d+); raise the MTU of the host's switch port, or lower the network's/g,
    "$1바이트 프레임이 손실되며 최대 $2바이트만 통과합니다. 스위치 포트의 MTU를 높이거나 네트워크의 MTU를 낮추십시오",
  ],
  [
    /\bframes of (\d+) bytes to or from (.+) are lost; raise the MTU between their switches/g,
    "다음 호스트와 주고받는 $1바이트 프레임이 손실됩니다: $2. 스위치 사이의 MTU를 높이십시오",
  ],
  [
    /\bits frames reach other hosts in VLAN (\d+), which is the native VLAN of its switch port; set the native VLAN that the other ports have/g,
    "프레임이 스위치 포트의 네이티브 VLAN($1)으로 다른 호스트에 도착합니다. 다른 포트와 같은 네이티브 VLAN을 설정하십시오",
  ],
  [
    /\btheir frames arrive on (\S+), but do not reach the network; check that \S+ is the uplink or a port of it, and that a VLAN-aware bridge allows the VLAN on that port/g,
    "프레임이 $1에 도착하지만 네트워크에 전달되지 않습니다. 이 인터페이스가 업링크이거나 업링크의 포트인지, VLAN 인식 브리지가 이 포트에서 VLAN을 허용하는지 확인하십시오",
  ],
  [
    /\btheir frames arrive untagged on (\S+), so VLAN (\d+) is the native VLAN of its switch port; make it a tagged VLAN there/g,
    "프레임이 $1에 태그 없이 도착합니다. 스위치 포트의 네이티브 VLAN($2)을 태그 VLAN으로 변경하십시오",
  ],
  [
    /\btheir frames arrive on (\S+) in VLAN (\d+), so the switch ports have different native VLANs; make VLAN \d+ the native VLAN of its port/g,
    "프레임이 $1에 VLAN $2 태그로 도착하므로 스위치 포트의 네이티브 VLAN이 서로 다릅니다. 이 VLAN을 포트의 네이티브 VLAN으로 설정하십시오",
  ],
  [
    /\btheir frames arrive on (\S+) in VLAN (\d+) instead of (\d+); check the VLANs of its switch port/g,
    "프레임이 $1에 VLAN $3 대신 VLAN $2 태그로 도착합니다. 스위치 포트의 VLAN을 확인하십시오",
  ],
  [
    /\bVLAN (\d+) is missing on its switch port or behind it; allow it there as a tagged VLAN/g,
    "스위치 포트 또는 그 뒤 구간에 VLAN $1 설정이 없습니다. 태그 VLAN으로 허용하십시오",
  ],
  [
    /\bcheck the cable of its uplink, and the native VLAN of its switch port/g,
    "업링크의 케이블과 스위치 포트의 네이티브 VLAN을 확인하십시오",
  ],
  // Security groups, NIC policies and captures.
  [/\bit is in use by (.+); take it from their NICs with (`[^`]+`) first/g, "$1에서 사용 중입니다. 먼저 $2 명령으로 NIC에서 제거하십시오"],
  [/\bit is in use by template (\S+); delete the template first/g, "$1 템플릿에서 사용 중입니다. 먼저 템플릿을 삭제하십시오"],
  [/\bit has no rule (`[^`]+`); (`[^`]+`) lists its rules/g, "$1 규칙이 없습니다. 규칙 목록: $2"],
  [
    /\bthe rule (`[^`]+`) of group (\S+) refers to it; revoke that rule first/g,
    "$2 그룹의 $1 규칙에서 참조합니다. 먼저 그 규칙을 철회하십시오",
  ],
  [/\bit can have at most (\d+) rules; use ranges, or a second group/g, "규칙은 최대 $1개입니다. 범위나 다른 그룹을 사용하십시오"],
  [
    /\bits NIC (\S+) is on the bridge (\S+) until the next start, where nothing can be filtered, limited or mirrored; stop the VM first/g,
    "$1 NIC는 다음 시작 때까지 $2 브리지에 있어 필터링, 속도 제한, 미러링을 할 수 없습니다. 먼저 가상 머신을 중지하십시오",
  ],
  [/\bits NIC (\S+) is not on a network; run (`[^`]+`) on its host/g, "$1 NIC가 네트워크에 있지 않습니다. 호스트에서 실행하십시오: $2"],
  [/\bit is not running, or its NIC (\S+) is not plugged/g, "$1 NIC가 연결된 상태로 실행 중이 아닙니다"],
  [
    /\bit does not exist, but NIC (\S+) has it; run (`[^`]+`), or choose other groups with/g,
    "존재하지 않지만 $1 NIC에 지정되어 있습니다. $2 명령을 실행하거나 다른 그룹을 선택하십시오:",
  ],
  // The steps of the explanation of a connection.
  [/\bhost (\S+) does not respond, and may have older rules/g, "$1 호스트가 응답하지 않아 이전 규칙이 적용 중일 수 있습니다"],
  [/\ba DHCP client needs no rule/g, "DHCP 클라이언트에는 규칙이 필요하지 않습니다"],
  [/^(\S+) uses NIC (\S+) on network ([^\s,]+)/g, "$1: $3 네트워크의 $2 NIC 사용"],
  [/^(\S+) uses NIC (\S+) on bridge ([^\s,]+)/g, "$1: $3 브리지의 $2 NIC 사용"],
  [/, but the VM is not running$/g, ". 가상 머신이 실행 중이 아닙니다"],
  [/, but its link is down$/g, ". 링크가 끊겨 있습니다"],
  [/, but it only receives mirrored frames$/g, ". 미러링된 프레임만 받습니다"],
  [/^inbound rules of (\S+): /g, "$1 인바운드 규칙: "],
  [/^outbound rules of (\S+): /g, "$1 아웃바운드 규칙: "],
  [/\bits NIC has no security group, so all traffic passes/g, "NIC에 보안 그룹이 없어 모든 트래픽이 통과합니다"],
  [/\btraffic with the network's gateway always passes/g, "네트워크 게이트웨이와의 트래픽은 항상 통과합니다"],
  [/(`[^`]+`) of group (\S+) matches/g, "$2 그룹의 $1 규칙과 일치합니다"],
  [
    /(`[^`]+`) of group (\S+) may match, but the peer's address is unknown; specify it as VM@ADDRESS/g,
    "$2 그룹의 $1 규칙과 일치할 수 있지만 상대 주소를 알 수 없습니다. VM@ADDRESS 형식으로 지정하십시오",
  ],
  [/\bno rule of (.+) matches; add one with/g, "$1 그룹에 일치하는 규칙이 없습니다. 추가하려면:"],
  [/\bnetwork (\S+) passes DHCP only to and from its gateway/g, "$1 네트워크는 게이트웨이와 주고받는 DHCP만 전달합니다"],
  [/\bnetwork (\S+) carries only IPv4/g, "$1 네트워크는 IPv4만 전달합니다"],
  [/\bnetwork (\S+) carries IPv6 only between its guests/g, "$1 네트워크는 게스트 사이에서만 IPv6를 전달합니다"],
  [/\bit enters network (\S+) at floating address (\S+)/g, "플로팅 IP $2 주소를 통해 $1 네트워크로 들어갑니다"],
  [/^the floating address is not served: /g, "플로팅 IP 주소가 제공되지 않습니다: "],
  [/\bit enters network (\S+) at (\S+) of any host/g, "각 호스트의 $2 포트를 통해 $1 네트워크로 들어갑니다"],
  [
    /\bnetwork (\S+) is an overlay, and no port forward or floating address leads to this port/g,
    "$1 네트워크는 오버레이이며 이 포트로 연결되는 포트 포워딩이나 플로팅 IP가 없습니다",
  ],
  [
    /\bnetwork (\S+) is an overlay, which guests of other overlays reach only at floating addresses/g,
    "$1 네트워크는 오버레이이므로 다른 오버레이의 게스트는 플로팅 IP로만 접근할 수 있습니다",
  ],
  [/\bboth are on network (\S+)/g, "둘 다 $1 네트워크에 있습니다"],
  [/\bthe LAN carries it; its routers and firewalls are not checked/g, "LAN을 통해 전달됩니다. LAN의 라우터와 방화벽은 점검하지 않습니다"],
  [/\bthe gateway of network (\S+) responds to DNS, DHCP and ping only/g, "$1 네트워크의 게이트웨이는 DNS, DHCP, 핑에만 응답합니다"],
  [/\bno guest on network (\S+) has (\S+)/g, "$1 네트워크에 $2 주소를 가진 게스트가 없습니다"],
  [/\bnetwork (\S+) has no outbound NAT/g, "$1 네트워크에 아웃바운드 NAT가 없습니다"],
  [
    / is a host, a storage server, a fence device or link-local; (`[^`]+`) permits it/g,
    " 주소는 호스트, 스토리지 서버, 펜스 장치 또는 링크 로컬 주소입니다. 허용하려면: $1",
  ],
  [/\bits host's address/g, "호스트"],
  [
    /\bit leaves network (\S+) through NAT, with (\S+); the host also blocks its own file servers and other subnets/g,
    "NAT를 통해 $2 주소로 $1 네트워크를 나갑니다. 호스트는 자신의 파일 서버와 다른 서브넷도 차단합니다",
  ],
  // Inbound access.
  [/^host ([^\s:]+): /g, "호스트 $1: "],
  [
    /\bNIC (\S+) has no address on an overlay network until the VM's next start/g,
    "가상 머신을 다음에 시작할 때까지 $1 NIC에 오버레이 네트워크 주소가 없습니다",
  ],
  [/\bnetwork (\S+) has no NAT/g, "$1 네트워크에 NAT가 없습니다"],
  [
    /\ba program of the host uses that port, so it is not forwarded there; (`[^`]+`) shows the program/g,
    "호스트의 프로그램이 이 포트를 사용하므로 이 호스트에서는 포워딩하지 않습니다. 프로그램을 확인하려면: $1",
  ],
  [/\bit lacks network (\S+) for the floating address ([\d.]+)/g, "플로팅 IP $2 주소에 필요한 $1 네트워크 없음"],
  [/\bno host that is up has an interface in its subnet/g, "실행 중인 호스트 중 이 서브넷에 인터페이스가 있는 호스트가 없습니다"],
  [/\bno interface is in the subnet of (\S+)/g, "$1 주소의 서브넷에 인터페이스가 없습니다"],
  [/ is in this host's own network configuration; remove it there/g, " 주소가 호스트의 네트워크 구성에 있습니다. 구성에서 제거하십시오"],
  [/\bits guests have no route for responses; first run/g, "게스트에 응답을 보낼 경로가 없습니다. 먼저 실행하십시오:"],
  [
    /\bit has floating addresses, such as (\S+); first detach and delete them/g,
    "$1 등의 플로팅 IP 주소가 있습니다. 먼저 분리하고 삭제하십시오",
  ],
  [/ would be outside its range; first run/g, " 주소가 범위를 벗어나게 됩니다. 먼저 실행하십시오:"],
  [
    /\ball (\d+) floating addresses are in use; delete one, or extend the range/g,
    "플로팅 IP 주소 $1개가 모두 사용 중입니다. 주소를 삭제하거나 범위를 늘리십시오",
  ],
  [
    /\bthe port forwards or floating addresses of (.+) need its NAT; first delete or detach them/g,
    "$1의 포트 포워딩 또는 플로팅 IP에 NAT가 필요합니다. 먼저 삭제하거나 분리하십시오",
  ],
  [
    /\bits IPv6 addresses cannot change under running or suspended guests; first stop /g,
    "실행 중이거나 일시 중단된 게스트가 있어 IPv6 주소를 변경할 수 없습니다. 먼저 중지하십시오: ",
  ],
  // Storage.
  [/\bstorage domain (\S+) is not imported/g, "$1 스토리지 도메인을 가져오지 않음"],
  [/\bstorage domain (\S+) is local to another host/g, "$1 스토리지 도메인은 다른 호스트 전용"],
  [/\bit cannot reach storage domain ([^\s:]+)/g, "$1 스토리지 도메인에 접근할 수 없음"],
  [/\bit is attached to VM ([^\s;,:]+)/g, "$1 가상 머신에 연결되어 있습니다"],
  // Consequences of a host failure.
  [
    /\bif it fails, (.+) powers it off, and its highly available guests restart elsewhere/g,
    "$1 장치가 전원을 끄고, 고가용성 가상 머신은 다른 호스트에서 시작합니다",
  ],
  [
    /\bif it fails, its highly available guests restart elsewhere within 30 seconds/g,
    "고가용성 가상 머신은 30초 안에 다른 호스트에서 시작합니다",
  ],
  [
    /\bthere is no failover for (.+), because release class `storage` is not implemented/g,
    "storage 해제 방식은 구현되지 않아 다음은 자동으로 복구되지 않습니다: $1",
  ],
  [/\bif it fails, no guest restarts elsewhere/g, "어떤 게스트도 다른 호스트에서 다시 시작되지 않습니다"],
  [/\bno other host of the cluster is up and accepts guests/g, "클러스터에 가상 머신을 실행할 수 있는 다른 호스트가 없습니다"],
  [/\bthe site has no quorum without host ([\w.-]+)/g, "$1 호스트가 없으면 쿼럼을 유지할 수 없습니다"],
  [
    /\bHA is not active for the running guest yet; if this persists, finish any upgrade, then migrate or restart the VM/g,
    "실행 중인 게스트에 고가용성이 아직 적용되지 않았습니다. 이 상태가 계속되면 업그레이드를 마친 뒤 가상 머신을 마이그레이션하거나 껐다 켜십시오",
  ],
  [/\bhost (\S+) cannot be fenced/g, "$1 호스트를 펜싱할 수 없습니다"],
  [
    /\bhost (\S+) is the only voter: while it is down, no guest restarts, and highly available guests with a lease pause on all hosts; add a third host, or a witness with/g,
    "$1 호스트가 유일한 투표 호스트입니다. 이 호스트가 꺼져 있는 동안 게스트는 다시 시작되지 않고, 모든 호스트에서 리스가 있는 고가용성 게스트가 일시 정지됩니다. 세 번째 호스트나 감시 호스트를 추가하십시오:",
  ],
  [/; not protected: (\d+) VMs, see /g, "; 보호되지 않음: 가상 머신 $1개. 자세한 내용: "],
  [/; not protected: ([^;]+), see /g, "; 보호되지 않음: $1. 자세한 내용: "],
  [/\bnot verified: /g, "검증되지 않은 장치: "],
  [/\bfencing is disarmed since seq (\d+); enable it with/g, "seq $1부터 펜싱이 비활성화되어 있습니다. 활성화하려면:"],
  [
    /(\d+) of (\d+) hosts are unreachable, which suggests a network failure/g,
    "호스트 $2대 중 $1대에 연결할 수 없어 네트워크 장애가 의심됩니다",
  ],
  [
    /\ba power-off waits (\d+) s for a kdump message, and then up to (\d+) s for the dump/g,
    "전원을 끄기 전에 kdump 메시지를 $1초, 이어서 덤프를 최대 $2초 기다립니다",
  ],
  [/\bit has no fence device that controls its power; add one with/g, "전원을 제어하는 펜스 장치가 없습니다. 추가하려면:"],
  [
    /\bits network is being changed; if that has cut it off, it rolls back and returns by itself/g,
    "네트워크를 변경하는 중입니다. 변경으로 연결이 끊겼다면 자동으로 롤백하여 복귀합니다",
  ],
  [/\bits fence devices are not verified/g, "펜스 장치가 검증되지 않았습니다"],
  [/\bits fence devices failed/g, "펜스 장치가 실패했습니다"],
  [/\bfence device ([^;]+) failed its last check/g, "$1 펜스 장치: 마지막 점검 실패"],
  [/ reported the running host as off/g, " 장치: 실행 중인 호스트를 꺼짐으로 보고함"],
  [/ has not reported the running host as on yet/g, " 장치: 실행 중인 호스트를 아직 켜짐으로 보고하지 않음"],
  [/\bcorrect the address or plug with/g, "주소나 플러그를 수정하십시오:"],
  [/\bwhile the host is up, run/g, "호스트가 켜져 있을 때 실행하십시오:"],
  [/; (\S+) passed its last test/g, "; $1 장치: 마지막 테스트 통과"],
  [/; (\S+) failed its last test/g, "; $1 장치: 마지막 테스트 실패"],
  [/; (\S+) failed a test by reporting the running host as off/g, "; $1 장치: 실행 중인 호스트를 꺼짐으로 보고하여 테스트 실패"],
  [/; (\S+) has not passed a test yet/g, "; $1 장치: 아직 테스트를 통과하지 않음"],
  [/\bif it fails, its guests need manual fencing/g, "가상 머신을 다시 시작하려면 수동 펜싱이 필요합니다"],
  [/\bits watchdog is suspended since fencing was disarmed/g, "펜싱을 비활성화한 뒤로 워치독이 일시 중지되어 있습니다"],
  [
    /\bhost (\S+) has not resumed its watchdog yet, which takes 12 s after/g,
    "$1 호스트의 워치독이 아직 재개되지 않았습니다. 다음 명령 뒤 12초가 걸립니다:",
  ],
  [/\bit has no watchdog to reset it/g, "호스트를 재시작할 워치독이 없습니다"],
  [/\bits clock may stop while it is not running, as in a VM/g, "호스트가 가상 머신인 경우처럼 실행이 중단되면 시계도 멈출 수 있습니다"],
  // An unreachable host.
  [/\bit is unreachable, and no guest is waiting for failover/g, "연결할 수 없으며 장애 조치를 기다리는 게스트는 없습니다"],
  [
    /\bit is unreachable, with (\d+) guests? to restart elsewhere once it is powered off/g,
    "연결할 수 없으며 전원이 꺼지면 게스트 $1개가 다른 호스트에서 다시 시작됩니다",
  ],
  [
    /\bit is unreachable, with (\d+) guests? to restart elsewhere once the leases expire/g,
    "연결할 수 없으며 리스가 만료되면 게스트 $1개가 다른 호스트에서 다시 시작됩니다",
  ],
  [
    /\bit is unreachable, with (\d+) guests? that lease expiry does not release/g,
    "연결할 수 없으며 게스트 $1개는 리스가 만료되어도 해제되지 않습니다",
  ],
  [
    /\bit is unreachable, with (\d+) guests? without HA that may still be running there/g,
    "연결할 수 없으며 고가용성이 아닌 게스트 $1개가 아직 실행 중일 수 있습니다",
  ],
  [/\bit is unreachable, with (\d+) guests? that must wait/g, "연결할 수 없으며 게스트 $1개가 대기해야 합니다"],
  [/\bafter verifying that it is powered off, run/g, "전원이 꺼졌는지 확인한 뒤 실행하십시오:"],
  [
    /\bit was fenced (\d+) times within an hour, and stays powered off; after repairing it, run/g,
    "한 시간 안에 $1회 펜싱되어 전원이 꺼진 상태로 유지됩니다. 수리한 뒤 실행하십시오:",
  ],
  // A changed host address.
  [
    /\bhost (\S+) now has the address (\S+), but the other hosts connect to its recorded address ([^\s;]+)/g,
    "$1 호스트의 현재 주소는 $2 이지만 다른 호스트는 기록된 주소 $3 로 연결합니다",
  ],
  [
    /\bit receives no log entries, so the loss of another voter may cost the site its quorum/g,
    "이 호스트는 로그를 받지 못하므로 다른 투표 호스트에 장애가 발생하면 쿼럼을 상실할 수 있습니다",
  ],
  [
    /\brun (`[^`]+`) on another host, or restore the address in its hostd\.toml/g,
    "hostd.toml의 주소를 되돌리거나 다른 호스트에서 실행하십시오: $1",
  ],
  // Clusters. A tooltip omits the command, so a pattern ends before it where a tooltip can show the reason.
  [/\ba site can have at most (\d+) clusters/g, "클러스터는 최대 $1개입니다"],
  [/\bmust not have the format of an id/g, "ID와 같은 형식은 사용할 수 없습니다"],
  [
    /\bhost-nested prevents migration; set it on the VMs that need it/g,
    "이 모델은 마이그레이션할 수 없습니다. 필요한 가상 머신에만 설정하십시오",
  ],
  [
    /\bhost (\S+) does not support the CPU model (\S+); choose an older model, or another cluster for that host/g,
    "$1 호스트가 $2 CPU 모델을 지원하지 않습니다. 이전 모델을 선택하거나 호스트를 다른 클러스터에 두십시오",
  ],
  [
    /\bit is the default cluster, which new hosts join; rename it instead/g,
    "새 호스트가 참여하는 기본 클러스터입니다. 대신 이름을 변경하십시오",
  ],
  [/\bit still has VM (\S+); delete the VM, or run/g, "$1 가상 머신이 남아 있습니다. 삭제하거나 다른 클러스터로 이동하십시오:"],
  [/\bit still has host ([^\s;]+)/g, "$1 호스트가 남아 있습니다"],
  [/\bit still has affinity group ([^\s;]+)/g, "$1 선호도 그룹이 남아 있습니다"],
  [
    /\bit still has disk (\S+); delete the disk, or attach it to a VM of another cluster/g,
    "$1 디스크가 남아 있습니다. 삭제하거나 다른 클러스터의 가상 머신에 연결하십시오",
  ],
  [/\bit cannot change its cluster while it runs VMs/g, "가상 머신을 실행하는 동안에는 클러스터를 변경할 수 없습니다"],
  [
    /\bit cannot change its cluster while VM (\S+) is suspended on it; start or power off that VM/g,
    "$1 가상 머신이 이 호스트에서 일시 중단되어 있어 클러스터를 변경할 수 없습니다. 가상 머신을 시작하거나 전원을 끄십시오",
  ],
  [/\bit cannot change its cluster while it runs a job of a VM/g, "가상 머신의 작업을 실행하는 동안에는 클러스터를 변경할 수 없습니다"],
  [
    /\bit is local to a host outside the VM's cluster; choose another domain with --storage, or send the request to a host of that cluster/g,
    "다른 클러스터 호스트의 로컬 스토리지입니다. --storage로 다른 도메인을 선택하거나 해당 클러스터의 호스트에 요청하십시오",
  ],
  [
    /\bno host of its cluster can load the memory of the snapshot; restore it with --without-memory/g,
    "클러스터에 이 스냅샷의 메모리를 불러올 수 있는 호스트가 없습니다. --without-memory 옵션으로 복원하십시오",
  ],
  [/\bit must be stopped to change its cluster/g, "클러스터를 변경하려면 먼저 중지해야 합니다"],
  [
    /\bit belongs to pool (\S+), whose VMs stay in the default cluster; clone it instead/g,
    "$1 풀의 가상 머신은 기본 클러스터에 있어야 합니다. 대신 복제하십시오",
  ],
  [
    /\bit is in affinity group (\S+) of its cluster; remove it with/g,
    "현재 클러스터의 $1 선호도 그룹에 속해 있습니다. 그룹에서 제거하려면:",
  ],
  [/\bit is in affinity group (\S+) of its cluster;/g, "현재 클러스터의 $1 선호도 그룹에 속해 있습니다."],
  [/\bit must be stopped for this operation/g, "이 작업을 하려면 중지되어 있어야 합니다"],
  [/\bmust be 100 to (\d+) percent/g, "100~$1 % 사이의 값을 입력하십시오"],
  [/\b(\d+) is out of range; use 1 to (\d+)/g, "범위를 벗어난 값입니다: $1. 1~$2 사이의 값을 입력하십시오"],
  // Names, notes and tags, reboots and clones.
  [/\bit is (\d+) bytes long; at most (\d+) are allowed/g, "길이가 $1바이트입니다. 최대 $2바이트까지 입력할 수 있습니다"],
  [/\bmust not contain control characters/g, "제어 문자는 사용할 수 없습니다"],
  [
    /\bcontains (.+); only letters, digits, -, _, \+ and \. are allowed/g,
    "$1 문자는 사용할 수 없습니다. 글자, 숫자, -, _, +, .만 사용하십시오",
  ],
  [
    /\bmust be 1 to (\d+) letters, digits, -, _, \+ and \., with at least one letter or digit/g,
    "글자, 숫자, -, _, +, .로 1~$1자를 입력하십시오. 글자나 숫자가 하나 이상 있어야 합니다",
  ],
  [/\ba VM can have at most (\d+)$/g, "가상 머신당 최대 $1개입니다"],
  [/\bit has delete protection; turn that off first/g, "삭제 방지가 설정되어 있습니다. 먼저 해제하십시오"],
  [
    /\bit is paused or still starting, so it would miss the power button; wait until it is up/g,
    "일시 정지되었거나 시작하는 중이라 전원 버튼에 반응하지 않습니다. 실행될 때까지 기다리십시오",
  ],
  [/\bit could not start again: /g, "다시 시작할 수 없습니다: "],
  [/\bno host can run VM (\S+): /g, "$1 가상 머신을 실행할 수 있는 호스트가 없습니다: "],
  [/\ba shutdown returns it to its pool and discards its data/g, "종료하면 풀로 반환되고 데이터가 삭제됩니다"],
  [/ is not on a storage domain(?=; run `quorate disk adopt)/g, ": 스토리지 도메인의 디스크가 아닙니다"],
  [/\bit has no exclusive writable disk/g, "단독으로 사용하는 쓰기 가능 디스크가 없습니다"],
  // Searches.
  [/\bit is longer than (\d+) bytes/g, "검색어가 $1바이트를 넘습니다"],
  [/\bit has more than (\d+) words and operators/g, "단어와 연산자가 $1개를 넘습니다"],
  [/\ba `\)` has no `\(` before it/g, "`)` 앞에 여는 괄호가 없습니다"],
  [/\ba `\(` is not closed/g, "`(` 괄호가 닫히지 않았습니다"],
  [/\ba quotation mark is not closed/g, "따옴표가 닫히지 않았습니다"],
  [/`!` is no operator; write `not` or `!=`/g, "`!` 연산자는 없습니다. `not` 또는 `!=` 연산자를 사용하십시오"],
  [
    / is not supported; combine conditions with `and`, `or` and `not`, or quote it/g,
    ": 지원되지 않습니다. 조건은 `and`, `or`, `not`으로 결합하거나, 이 단어를 따옴표로 묶으십시오",
  ],
  [
    /\bthe requested host is in another cluster; to move the stopped VM there, run (`[^`]*`)/g,
    "요청한 호스트가 다른 클러스터에 있습니다. 중지된 가상 머신을 옮기려면 $1 명령을 실행하십시오",
  ],
  [/\ba condition is missing; write one such as/g, "조건이 없습니다. 예:"],
  [/\bthere is no field (.+); use one of/g, "$1 필드가 없습니다. 사용할 수 있는 필드:"],
  [/\bthe field (\S+) has no value; write/g, "$1 필드에 값이 없습니다. 형식:"],
  [/\bthe field (\S+) is not a number; compare it with `=` or `!=`/g, "$1 필드는 숫자가 아닙니다. `=` 또는 `!=` 연산자로 비교하십시오"],
  [/(?<=^|; use )a whole number$/g, "정수"],
  [/(?<=^|; use )a size such as (\w+) or (\w+)$/g, "$1, $2 형식의 크기"],
  [/ is not a value of (\S+); use (?:one of )?/g, ": $1 필드의 값이 아닙니다. 사용할 수 있는 값: "],
  // Permissions.
  [/\bit needs the role (\w+) on the VM/g, "가상 머신에 대한 $1 역할이 필요합니다"],
  [/\bit needs the role (\w+) on the cluster/g, "클러스터에 대한 $1 역할이 필요합니다"],
  [/\bit needs the role (\w+) on the storage domain/g, "스토리지 도메인에 대한 $1 역할이 필요합니다"],
  [/\bit needs the role (\w+) on the template/g, "템플릿에 대한 $1 역할이 필요합니다"],
  [/\bit needs the role (\w+) on the pool/g, "풀에 대한 $1 역할이 필요합니다"],
  [/\bit needs the role (\w+) on the site/g, "사이트에 대한 $1 역할이 필요합니다"],
  [/\bthe user has no role; an administrator can grant one with/g, "역할이 없습니다. 관리자가 권한을 추가해야 합니다:"],
  [/\bthe user is disabled; enable it with (`.+`)/g, "비활성화된 계정입니다. 활성화하려면: $1"],
  // VM state.
  [/\bonly a running VM can be [^;]+/g, "실행 중인 가상 머신에서만 가능합니다"],
  [/\bit is running, or may be running; stop it first/g, "실행 중이거나 실행 중일 수 있습니다. 먼저 중지하십시오"],
  [/\bit is powering down; start it when it is down/g, "종료 중입니다. 꺼진 뒤에 시작하십시오"],
  [/\bit is powering down; change its devices when it is down/g, "종료 중입니다. 꺼진 뒤에 장치를 변경하십시오"],
  [
    /\bits permit cannot change to this release class; stop and start the VM/g,
    "실행 중에는 이 해제 방식으로 바꿀 수 없습니다. VM을 중지한 뒤 다시 시작하십시오",
  ],
  [
    /\bits release class cannot change during a migration, suspend or resume/g,
    "마이그레이션, 일시 중단 또는 재개 중에는 해제 방식을 바꿀 수 없습니다",
  ],
  [/\bits release class cannot change until its host responds again/g, "호스트가 다시 응답할 때까지 해제 방식을 바꿀 수 없습니다"],
  [/\bit is suspended on (\S+), and resumes only there/g, "$1 호스트에서 일시 중단되었으며 해당 호스트에서만 재개할 수 있습니다"],
  [
    /\bit is suspended; resume it with (`[^`]+`), or discard its saved memory with/g,
    "일시 중단된 상태입니다. 재개하려면: $1, 저장된 메모리를 삭제하려면:",
  ],
  [/\bit is suspended\b(?:; resume it$)?/g, "일시 중단된 상태입니다"],
  [/\bit is being suspended; wait until that is done/g, "일시 중단하는 중입니다. 끝날 때까지 기다리십시오"],
  [/\bit is resuming; (?:wait until|suspend it when) it is up/g, "재개하는 중입니다. 실행될 때까지 기다리십시오"],
  [
    /\bit is not up; a paused or booting guest cannot be suspended/g,
    "실행 중이 아닙니다. 일시 정지되었거나 부팅 중인 가상 머신은 일시 중단할 수 없습니다",
  ],
  [/\bit is (?:already )?migrating; wait(?:, or run)?/g, "마이그레이션 중입니다. 기다리거나 취소하십시오."],
  [/\bit is not migrating, or the migration has already completed/g, "마이그레이션 중이 아니거나 이미 완료되었습니다"],
  [
    /\bit is neither up nor paused by a user; a guest that is paused on an error cannot be migrated/g,
    "오류로 일시 정지된 가상 머신은 마이그레이션할 수 없습니다",
  ],
  [/\ba hot-plug (?:or hot-unplug )?is in progress\b/g, "장치 핫플러그가 진행 중입니다"],
  [/\bwaiting for the rest of the file\b/g, "파일의 나머지 부분을 기다리는 중"],
  // Host state.
  [
    /\bit is the only host in the site; stop hostd and delete its state instead/g,
    "사이트의 유일한 호스트입니다. 대신 hostd를 중지하고 상태 데이터를 삭제하십시오",
  ],
  [/\bput it into maintenance first/g, "먼저 유지 보수 모드로 전환하십시오"],
  [
    /\bit is responding, so it is not powered off; to evacuate it(?:, run)?/g,
    "호스트가 응답하므로 전원이 켜져 있습니다. 가상 머신을 대피시키려면",
  ],
  [/\bit stopped responding only moments ago; retry in 10 seconds/g, "조금 전부터 응답이 없습니다. 10초 뒤에 다시 시도하십시오"],
  [/\bit has never reported, so no guests run on it/g, "한 번도 연결된 적이 없어 실행 중인 가상 머신이 없습니다"],
  // The verb before a command. This comes last because the patterns above may include it.
  [/; run (?=`)/g, "; "],
];

export function reasonInKorean(why: string): string {
  return REASONS.reduce((text, [english, korean]) => text.replace(english, korean), why);
}
