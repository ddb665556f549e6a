//! The program `nft`, and change notifications of nftables. Both act on the calling thread's namespace.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use rtnetlink::sys::Socket;
use serde_json::Value;

use crate::error::{Error, OperationContext, Result};
use crate::program;

/// `NFNLGRP_NFTABLES` in linux/netfilter/nfnetlink.h.
const NFNLGRP_NFTABLES: u32 = 7;

/// Runs the commands as one transaction.
pub(crate) fn load(commands: &str) -> Result {
    run(&["-f", "-"], commands).map(drop)
}

pub(crate) fn list(arguments: &[&str]) -> Result<String> {
    run(arguments, "")
}

/// All tables, without set elements and counters.
pub(crate) fn ruleset() -> Result<String> {
    list(&["--terse", "--stateless", "list", "ruleset"])
}

/// The objects of one kind, such as `set`, in the JSON output of a command.
pub(crate) fn objects(kind: &str, arguments: &[&str]) -> Result<Vec<Value>> {
    let listing = list(&[&["--json"], arguments].concat())?;
    let mut listing: Value = serde_json::from_str(&listing).map_err(|error| Error::Rules(error.to_string()))?;
    let objects = listing.get_mut("nftables").and_then(Value::as_array_mut).into_iter().flatten();
    Ok(objects.filter_map(|object| Some(object.get_mut(kind)?.take())).collect())
}

fn run(arguments: &[&str], input: &str) -> Result<String> {
    let output = program::run("nft", arguments, input)?.ok_or(Error::NoNft)?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(Error::Rules(program::first_error(&output))),
    }
}

/// Detects changes of the ruleset without starting a program.
pub(crate) struct Monitor {
    socket: Socket,
    /// A change that [`Monitor::ignoring_own_changes`] has found, and that is not reported yet.
    is_pending: AtomicBool,
}

impl Monitor {
    pub(crate) fn open() -> Result<Monitor> {
        let open = || -> io::Result<Socket> {
            let socket = Socket::new(libc::NETLINK_NETFILTER)?;
            socket.bind_auto()?;
            socket.add_membership(NFNLGRP_NFTABLES)?;
            socket.set_nonblocking(true).map(|()| socket)
        };
        match open() {
            Err(error) if error.raw_os_error() == Some(libc::EPROTONOSUPPORT) => Err(Error::MissingModule("nf_tables")),
            result => result
                .map(|socket| Monitor { socket, is_pending: AtomicBool::new(false) })
                .with_operation("monitor nftables"),
        }
    }

    /// Whether any program has changed the ruleset since the last call.
    pub(crate) fn take_changed(&self) -> bool {
        self.is_pending.swap(false, Ordering::Relaxed) | self.drain()
    }

    fn drain(&self) -> bool {
        // The content is discarded. `ENOBUFS` stands for notifications that did not fit.
        let receive = || match self.socket.recv(&mut [0; 1], 0) {
            Ok(_) => true,
            Err(error) => error.raw_os_error() == Some(libc::ENOBUFS),
        };
        std::iter::repeat_with(receive).take_while(|is_received| *is_received).count() > 0
    }

    /// Runs `change`, whose own changes are not reported.
    pub(crate) fn ignoring_own_changes<T>(&self, change: impl FnOnce() -> T) -> T {
        let had_changed = self.take_changed();
        let result = change();
        self.drain();
        self.is_pending.store(had_changed, Ordering::Relaxed);
        result
    }
}
