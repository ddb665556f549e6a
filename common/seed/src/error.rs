use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use pnet_base::MacAddr;
use thiserror::Error;

use crate::Seed;

/// Why a seed is invalid. Messages quote the caller's input only if it is short, and in its escaped `Debug` form.
/// None quotes user data, which can hold secrets.
#[derive(Debug, Error)]
pub enum SeedError {
    #[error(
        "invalid instance ID of {length} bytes: use 1 to {} letters, digits, `-`, `_` and `.`",
        Seed::MAX_INSTANCE_ID
    )]
    InstanceId { length: usize },
    #[error("the hostname has {length} bytes, but the limit is {}: shorten it", Seed::MAX_HOST_NAME)]
    HostNameLength { length: usize },
    #[error(
        "{label:?} in the hostname is not a valid RFC 1123 label: use 1 to {} letters, digits and `-`, with `-` \
         neither first nor last",
        Seed::MAX_HOST_LABEL
    )]
    HostLabel { label: String },
    #[error("the hostname {name:?} would be read as an IP address: use a name with a letter in its last label")]
    HostNameIsAddress { name: String },
    #[error(
        "{name:?} is not a portable Linux user name: start with a lowercase letter or `_`, followed by lowercase \
         letters, digits, `-` and `_`, at most {} characters",
        Seed::MAX_USER_NAME
    )]
    UserName { name: String },
    #[error("user {user} would be unable to log in: add an SSH key, or configure the user in user data")]
    UserWithoutKey { user: String },
    #[error("{count} SSH keys exceed the limit of {} per user: put the others into user data", Seed::MAX_SSH_KEYS)]
    TooManyKeys { count: usize },
    #[error("key {number}: {why}; use the line from a .pub file, as in `ssh-ed25519 AAAA... name`")]
    SshKey {
        /// The key's position in the input, from 1.
        number: usize,
        #[source]
        why: KeyFault,
    },
    #[error("{count} NICs exceed the limit of {} per guest: configure fewer", Seed::MAX_INTERFACES)]
    TooManyInterfaces { count: usize },
    #[error("{mac} is not a valid MAC address for a NIC: specify the NIC's actual address")]
    Mac { mac: MacAddr },
    #[error("two NICs have the MAC address {mac}, so the guest cannot distinguish them: configure each NIC once")]
    DuplicateMac { mac: MacAddr },
    #[error("NIC {mac} has neither DHCP nor an address: specify one of them, or omit the NIC")]
    NoAddress { mac: MacAddr },
    #[error("NIC {mac} has {count} addresses, but the limit is {}: specify fewer", Seed::MAX_ADDRESSES)]
    TooManyAddresses { mac: MacAddr, count: usize },
    #[error(
        "{address} is not a valid address for a NIC: specify a host address with its prefix length, as in 10.77.9.5/24"
    )]
    Address { address: IpNet },
    #[error("NIC {mac} has the address {address} twice: specify it once")]
    DuplicateAddress { mac: MacAddr, address: IpAddr },
    #[error(
        "the gateway {gateway} is not another host in a subnet of NIC {mac}, so the guest cannot reach it: specify a \
         gateway in the subnet, or use a /32 (/128) address if your provider assigns one; with DHCP, omit the gateway"
    )]
    GatewayOutsideSubnet { mac: MacAddr, gateway: IpAddr },
    #[error("NIC {mac} has {count} name servers, but the limit is {}: specify fewer", Seed::MAX_DNS)]
    TooManyNameServers { mac: MacAddr, count: usize },
    #[error("{address} is not a valid name server: specify a unicast address")]
    NameServer { address: IpAddr },
    #[error("{0} search domains exceed the limit of {max}: specify fewer", max = Seed::MAX_SEARCH_DOMAINS)]
    TooManySearchDomains(usize),
    #[error("{0:?} is not a valid search domain: specify a name such as example.com")]
    SearchDomain(String),
    #[error("user data has {length} bytes, but the limit is {}: make it download the rest", Seed::MAX_USER_DATA_BYTES)]
    UserDataLength { length: usize },
    #[error("user data is empty: omit it, or start it with `#cloud-config`, or with `#!` for a script")]
    UserDataEmpty,
    #[error(
        "user data has no header, so cloud-init would not recognize it as settings: write `#cloud-config` as \
         its first line"
    )]
    UserDataHeader,
    #[error(
        "user data has no known header, so cloud-init would ignore it: write `#cloud-config` as its first line for \
         settings, `#!/bin/sh` for a script; also supported are `## template: jinja`, `#include`, `#cloud-boothook`, \
         `#part-handler` and a MIME message with both headers, `MIME-Version:` and `Content-Type:`"
    )]
    UserDataKind,
    #[error("user data starts with a Markdown code fence: remove the lines with ```")]
    UserDataCodeFence,
    #[error("the Ignition config is not valid JSON, or is nested too deeply: correct line {line}, column {column}")]
    IgnitionSyntax { line: usize, column: usize },
    #[error("user data in JSON must be an Ignition config, but {0}")]
    Ignition(&'static str),
    #[error("Ignition has no settings for addresses and DNS: write the guest's network files in the Ignition config")]
    IgnitionNetwork,
    #[error("cannot build the seed's file system; this is a bug, please report it")]
    Image(#[source] io::Error),
}

/// Why an SSH key is invalid.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum KeyFault {
    #[error("it has {length} bytes, but the limit is {}", Seed::MAX_SSH_KEY_BYTES)]
    TooLong { length: usize },
    #[error("it contains a line break or a control character")]
    ControlCharacter,
    #[error("it is a private key, which must stay secret; the public key is in the file that ends with .pub")]
    PrivateKey,
    #[error("it is in PuTTY's format; `ssh-keygen -i -f FILE` converts it to OpenSSH's")]
    Ssh2,
    #[error("it has options before the key, which are not supported in the cloud-init settings")]
    Options,
    #[error("it has a host name, as in known_hosts, or an invalid option before the key type")]
    Prefix,
    #[error("it has a second key on the same line, which sshd would ignore; add a line break between them")]
    Concatenated,
    #[error("it does not start with an OpenSSH key type")]
    UnknownType,
    #[error("the key data is not valid base64")]
    Base64,
    #[error("the key data is truncated or does not match the key type")]
    InvalidBlob,
}
