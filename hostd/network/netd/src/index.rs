//! A [`Table`] with lookups by MAC address, name and IP address.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::{Context, Result};
use hickory_proto::rr::Name;
use ipnet::{Ipv4Net, Ipv6Net};
use pnet_base::MacAddr;

use crate::{DhcpSettings, Record, Table, TableFile};

const EMBEDDED_IPV4_PREFIX_LEN: u8 = 96;

const MAX_LABEL_BYTES: usize = 63;
const MAX_NAME_BYTES: usize = 253;

pub(crate) struct Index {
    pub(crate) table: Table,
    pub(crate) domain: Name,
    pub(crate) dhcp: DhcpSettings,
    /// Positions in `table.records`.
    by_mac: HashMap<MacAddr, usize>,
    /// Positions in `table.records` of the records that have a name.
    by_ip: BTreeMap<Ipv4Addr, usize>,
    /// Empty non-terminals, such as `b` if only `a.b` has a record, are present without addresses.
    by_name: HashMap<String, Vec<Ipv4Addr>>,
    project_by_ip: BTreeMap<Ipv4Addr, u64>,
    /// Split-horizon DNS: the records of each project, and those without one. Empty if no address has a project.
    project_views: BTreeMap<Option<u64>, Index>,
}

impl Index {
    pub(crate) fn parse(json: &[u8]) -> Result<Self> {
        let TableFile { table, projects: project_by_ip, dhcp } = serde_json::from_slice(json)?;
        if project_by_ip.is_empty() {
            return Ok(Self { dhcp, ..Self::new(table)? });
        }
        let empty_table = Table { records: Vec::new(), ..table.clone() };
        let mut tables = BTreeMap::from([(None, empty_table.clone())]);
        for record in &table.records {
            let project = project_by_ip.get(&record.ip).copied();
            tables.entry(project).or_insert_with(|| empty_table.clone()).records.push(record.clone());
        }
        let views = tables.into_iter().map(|(project, table)| Ok((project, Self::new(table)?)));
        Ok(Self { project_by_ip, dhcp, project_views: views.collect::<Result<_>>()?, ..Self::new(table)? })
    }

    /// The names that `client` may resolve. The filter of its tap keeps a guest from using another source address.
    pub(crate) fn view_for_client(&self, client: IpAddr) -> &Index {
        let project = match client.to_canonical() {
            IpAddr::V4(ip) => self.project_by_ip.get(&ip).copied(),
            IpAddr::V6(_) => None,
        };
        self.project_views.get(&project).unwrap_or(self)
    }

    pub(crate) fn new(mut table: Table) -> Result<Self> {
        let domain = Name::from_labels(table.domain.split('.').map(str::as_bytes))
            .with_context(|| format!("the domain {:?} is not a DNS name", table.domain))?;
        let (mut by_mac, mut by_ip) = (HashMap::with_capacity(table.records.len()), BTreeMap::new());
        let mut by_name = HashMap::<_, Vec<_>>::with_capacity(table.records.len());
        for (position, record) in table.records.iter_mut().enumerate() {
            by_mac.insert(record.mac, position);
            // A name that DNS cannot encode must not cost this NIC its address, or the network its table.
            record.name.take_if(|name| !is_encodable(name, &table.domain));
            let Some(name) = &record.name else { continue };
            by_ip.insert(record.ip, position);
            by_name.entry(name.clone()).or_default().push(record.ip);
            for (dot, _) in name.match_indices('.') {
                by_name.entry(name[dot + 1..].to_owned()).or_default();
            }
        }
        let (dhcp, project_by_ip, project_views) = Default::default();
        Ok(Self { table, domain, dhcp, by_mac, by_ip, by_name, project_by_ip, project_views })
    }

    pub(crate) fn record(&self, mac: MacAddr) -> Option<&Record> {
        self.by_mac.get(&mac).map(|&position| &self.table.records[position])
    }

    /// Returns the IPv6 address of the NIC that has `ip`, or `None` if the network has no IPv6.
    pub(crate) fn ipv6_address(&self, ip: Ipv4Addr) -> Option<Ipv6Addr> {
        Some(self.table.ipv6_subnet?.network() | ip.to_ipv6_compatible())
    }

    /// Looks up a lowercase name relative to the domain. An empty non-terminal exists, but has no addresses.
    pub(crate) fn addresses(&self, name: &str) -> Option<&[Ipv4Addr]> {
        self.by_name.get(name).map(Vec::as_slice)
    }

    /// Returns the relative name of the lowest address in `range` that has one.
    pub(crate) fn first_name_in(&self, range: Ipv4Net) -> Option<&str> {
        let (_, &position) = self.by_ip.range(range.network()..=range.broadcast()).next()?;
        self.table.records[position].name.as_deref()
    }

    /// Returns the relative name of the lowest IPv6 address in `range` that has one.
    pub(crate) fn first_name_in_ipv6(&self, range: Ipv6Net) -> Option<&str> {
        let last_32_bits = Ipv4Addr::from_bits(range.network().to_bits() as u32);
        if !range.contains(&self.ipv6_address(last_32_bits)?) {
            return None;
        }
        self.first_name_in(
            Ipv4Net::new(last_32_bits, range.prefix_len().saturating_sub(EMBEDDED_IPV4_PREFIX_LEN)).ok()?,
        )
    }
}

fn is_encodable(name: &str, domain: &str) -> bool {
    name.len() + 1 + domain.len() <= MAX_NAME_BYTES
        && name.split('.').all(|label| (1..=MAX_LABEL_BYTES).contains(&label.len()))
}

/// The network of the unit tests. The NIC with the MAC address 52:54:00:00:00:N has the address 10.1.16.N.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn example_index(change: impl FnOnce(&mut Table)) -> Index {
    let names = [(2, Some("web")), (3, Some("web")), (4, Some("db.prod")), (5, None), (6, Some("bad..name"))];
    let record = |(n, name): (u8, Option<&str>)| Record {
        mac: MacAddr(0x52, 0x54, 0, 0, 0, n),
        ip: Ipv4Addr::new(10, 1, 16, n),
        name: name.map(str::to_owned),
    };
    let mut table = Table {
        domain: "default.internal".into(),
        subnet: "10.1.16.0/20".parse().unwrap(),
        gateway: Ipv4Addr::new(10, 1, 16, 1),
        ipv6_subnet: None,
        gateway_mac: MacAddr(2, 0, 0, 0, 0, 1),
        mtu: 1390,
        has_nat: true,
        records: names.map(record).into(),
    };
    change(&mut table);
    Index::new(table).unwrap()
}

/// The network of [`example_index`] with IPv6. The NIC N has the address fd00:1:2:3::a01:100N.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn dual_stack_example() -> Index {
    example_index(|table| table.ipv6_subnet = Some("fd00:1:2:3::/64".parse().unwrap()))
}
