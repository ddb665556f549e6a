//! The program `nft`, and change notifications of nftables. Both act on the calling thread's namespace.

use std::io::{self, Seek, Write};
use std::process::{Command, Stdio};

use rtnetlink::sys::Socket;
use rtnetlink::sys::protocols::NETLINK_NETFILTER;
use rustix::fs::{MemfdFlags, memfd_create};

use crate::error::{During, Error, Result};

/// `NFNLGRP_NFTABLES` in linux/netfilter/nfnetlink.h.
const NOTIFICATION_GROUP: u32 = 7;

/// Runs the commands as one transaction.
pub(crate) fn load(commands: &str) -> Result {
    let write = || -> io::Result<std::fs::File> {
        let mut file = std::fs::File::from(memfd_create("rules", MemfdFlags::CLOEXEC)?);
        file.write_all(commands.as_bytes())?;
        file.rewind().map(|()| file)
    };
    run(&["-f", "-"], write().during("write the rules for nft")?.into()).map(drop)
}

pub(crate) fn list(arguments: &[&str]) -> Result<String> {
    run(arguments, Stdio::null())
}

fn run(arguments: &[&str], input: Stdio) -> Result<String> {
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_else(|_| "/usr/bin".to_owned()));
    let output = match Command::new("nft").args(arguments).env("PATH", path).stdin(input).output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(Error::NoNft),
        output => output.during("run nft")?,
    };
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    // nft prints the error, then the line that caused it.
    let errors = String::from_utf8_lossy(&output.stderr);
    let lines = errors.lines().take(2).map(|line| line.rsplit("Error: ").next().unwrap_or(line).trim());
    let message = lines.collect::<Vec<_>>().join(": ");
    Err(Error::Rules(if message.is_empty() { output.status.to_string() } else { message }))
}

/// Detects changes of the ruleset without starting a program.
pub(crate) struct Monitor(Socket);

impl Monitor {
    pub(crate) fn open() -> Result<Monitor> {
        let open = || -> io::Result<Socket> {
            let mut socket = Socket::new(NETLINK_NETFILTER)?;
            socket.bind_auto()?;
            socket.add_membership(NOTIFICATION_GROUP)?;
            socket.set_non_blocking(true).map(|()| socket)
        };
        match open() {
            Err(error) if error.raw_os_error() == Some(libc::EPROTONOSUPPORT) => Err(Error::Module("nf_tables")),
            opened => opened.map(Monitor).during("monitor nftables"),
        }
    }

    /// Whether any program has changed the ruleset since the last call.
    pub(crate) fn has_changed(&self) -> bool {
        // The content is discarded. `ENOBUFS` stands for notifications that did not fit.
        let receive = || match self.0.recv(&mut &mut [0_u8; 1][..], 0) {
            Ok(_) => true,
            Err(error) => error.raw_os_error() == Some(libc::ENOBUFS),
        };
        std::iter::repeat_with(receive).take_while(|is_received| *is_received).count() > 0
    }
}
