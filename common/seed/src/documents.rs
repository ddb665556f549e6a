//! The files of the seed, in the format of cloud-init's NoCloud data source.
//!
//! | file | content | present |
//! |---|---|---|
//! | `meta-data` | instance ID and hostname | always |
//! | `user-data` | the owner's user data, unchanged | always; an empty `#cloud-config` if there is none |
//! | `vendor-data` | the user, SSH keys and the password's hash | with a user or a password |
//! | `network-config` | version 2; NICs matched by MAC address, and named in the later [`SeedLayout`] | with NICs |
//!
//! Generated settings go into vendor-data, never into the owner's file. cloud-init applies both, and user data wins on
//! conflict; "vendor" is its term for the operator of the machine. Merging them would mean parsing the owner's YAML or
//! MIME with a different parser than the guest's, and being responsible for any differences.
//!
//! All generated files are JSON. That is valid YAML without quoting ambiguities, because `check` rejects control
//! characters and Unicode line breaks.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use serde::Serialize;

use crate::network::is_on_link;
use crate::{Interface, Seed, SeedLayout, User};

pub(crate) struct Document {
    pub name: &'static str,
    pub content: Vec<u8>,
}

pub(crate) fn from_seed(seed: &Seed, layout: SeedLayout) -> serde_json::Result<Vec<Document>> {
    let meta_data = MetaData { instance_id: &seed.instance_id, local_hostname: &seed.host_name };
    let user_data = seed.user_data.as_deref().unwrap_or("#cloud-config\n{}\n");
    let mut documents = vec![
        json_document("meta-data", "", &meta_data)?,
        Document { name: "user-data", content: user_data.as_bytes().to_vec() },
    ];
    if seed.user.is_some() || seed.password_hash.is_some() {
        let vendor_data = VendorData::new(seed.user.as_ref(), seed.password_hash.as_deref());
        documents.push(json_document("vendor-data", "#cloud-config\n", &vendor_data)?);
    }
    if !seed.network.is_empty() {
        documents.push(json_document("network-config", "", &NetworkConfig::from_seed(seed, layout))?);
    }
    Ok(documents)
}

fn json_document(name: &'static str, first_line: &str, value: &impl Serialize) -> serde_json::Result<Document> {
    let text = serde_json::to_string_pretty(value)?;
    Ok(Document { name, content: format!("{first_line}{text}\n").into_bytes() })
}

// Structs keep their field order. The order of a serde_json map depends on a feature that any crate in the build may
// enable.

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct MetaData<'a> {
    instance_id: &'a str,
    local_hostname: &'a str,
}

#[derive(Default, Serialize)]
struct VendorData<'a> {
    /// A list of users without `default` replaces the image's own default user.
    #[serde(skip_serializing_if = "Option::is_none")]
    users: Option<[UserEntry<'a>; 1]>,
    /// For the default user, whom the user data may rename.
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    chpasswd: Option<Expiry>,
    /// Settings of the default user.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<Password<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ssh_pwauth: Option<bool>,
}

#[derive(Serialize)]
struct Expiry {
    expire: bool,
}

#[derive(Serialize)]
struct Password<'a> {
    hashed_passwd: &'a str,
    lock_passwd: bool,
}

impl<'a> VendorData<'a> {
    /// These forms work in every cloud-init, whereas `chpasswd.users` needs 22.3 and `chpasswd.list` is deprecated.
    fn new(user: Option<&'a User>, hash: Option<&'a str>) -> Self {
        let data = VendorData { ssh_pwauth: hash.map(|_| true), ..VendorData::default() };
        let password = hash.map(|hashed_passwd| Password { hashed_passwd, lock_passwd: false });
        // cloud-init takes any other hash in `password` for plain text.
        let is_recognized = |hash: &str| ["$1$", "$2a$", "$2y$", "$5$", "$6$"].iter().any(|id| hash.starts_with(id));
        match user {
            Some(user) => VendorData { users: Some([UserEntry { password, ..user.into() }]), ..data },
            None if hash.is_some_and(is_recognized) => {
                VendorData { password: hash, chpasswd: Some(Expiry { expire: false }), ..data }
            }
            None => VendorData { user: password, ..data },
        }
    }
}

#[derive(Serialize)]
struct UserEntry<'a> {
    name: &'a str,
    ssh_authorized_keys: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    sudo: Option<&'static str>,
    #[serde(flatten)]
    password: Option<Password<'a>>,
}

impl<'a> From<&'a User> for UserEntry<'a> {
    fn from(user: &'a User) -> Self {
        let sudo = user.sudo.then_some("ALL=(ALL) NOPASSWD:ALL");
        UserEntry { name: &user.name, ssh_authorized_keys: &user.ssh_keys, sudo, password: None }
    }
}

#[derive(Serialize)]
struct NetworkConfig<'a> {
    version: u32,
    ethernets: BTreeMap<String, Ethernet<'a>>,
}

impl<'a> NetworkConfig<'a> {
    fn from_seed(seed: &'a Seed, layout: SeedLayout) -> Self {
        let ethernet = |(number, interface): (usize, &'a Interface)| {
            let name = format!("nic{number}");
            let set_name = (layout == SeedLayout::NamedNics).then(|| name.clone());
            let (addresses, search) = (&interface.dns[..], &seed.dns_search[..]);
            let nameservers = (addresses.len() + search.len() > 0).then_some(NameServers { addresses, search });
            (name, Ethernet { set_name, nameservers, ..interface.into() })
        };
        NetworkConfig { version: 2, ethernets: seed.network.iter().enumerate().map(ethernet).collect() }
    }
}

#[derive(Serialize)]
struct Ethernet<'a> {
    r#match: Match,
    #[serde(rename = "set-name", skip_serializing_if = "Option::is_none")]
    set_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dhcp4: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dhcp6: Option<bool>,
    #[serde(rename = "accept-ra", skip_serializing_if = "Option::is_none")]
    accept_ra: Option<bool>,
    #[serde(skip_serializing_if = "<[IpNet]>::is_empty")]
    addresses: &'a [IpNet],
    // netplan prefers routes and prints a warning, but cloud-init 22.4 (Debian 12) misreads a route to `::/0` as
    // `::/64`.
    #[serde(skip_serializing_if = "Option::is_none")]
    gateway4: Option<Ipv4Addr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gateway6: Option<Ipv6Addr>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    routes: Vec<Route>,
    #[serde(skip_serializing_if = "Option::is_none")]
    nameservers: Option<NameServers<'a>>,
}

/// A default route through a gateway outside the NIC's subnets.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Route {
    to: &'static str,
    via: IpAddr,
    on_link: bool,
}

#[derive(Serialize)]
struct Match {
    macaddress: String,
}

#[derive(Serialize)]
struct NameServers<'a> {
    #[serde(skip_serializing_if = "<[IpAddr]>::is_empty")]
    addresses: &'a [IpAddr],
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    search: &'a [String],
}

impl<'a> From<&'a Interface> for Ethernet<'a> {
    fn from(interface: &'a Interface) -> Self {
        let addresses = interface.addresses.static_addresses();
        let needs_on_link_route = |gateway: IpAddr| is_on_link(&gateway, addresses);
        let on_link_gateway4 = interface.gateway4.map(IpAddr::V4).filter(|gateway| needs_on_link_route(*gateway));
        let on_link_gateway6 = interface.gateway6.map(IpAddr::V6).filter(|gateway| needs_on_link_route(*gateway));
        let route = |to, via: Option<IpAddr>| via.map(|via| Route { to, via, on_link: true });
        Ethernet {
            r#match: Match { macaddress: interface.mac.to_string() },
            set_name: None,
            dhcp4: interface.addresses.uses_dhcp().then_some(true),
            dhcp6: interface.dhcp6.then_some(true),
            accept_ra: interface.slaac.then_some(true),
            addresses,
            gateway4: interface.gateway4.filter(|_| on_link_gateway4.is_none()),
            gateway6: interface.gateway6.filter(|_| on_link_gateway6.is_none()),
            routes: [route("0.0.0.0/0", on_link_gateway4), route("::/0", on_link_gateway6)]
                .into_iter()
                .flatten()
                .collect(),
            nameservers: None,
        }
    }
}
