//! `quorate vm connect` and `quorate vm ssh`: TCP connections to a guest through the API.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use hostd_api::routes;
use hostd_client::client::ClientError;
use hostd_client::connection::Connection;
use statemachine::names;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::args::SshArgs;
use crate::commands::Context;
use crate::exit::Failure;
use crate::{output, terminal};

const READ_BUFFER_BYTES: usize = 64 << 10;

/// Joins standard input and output to a port of the guest, until the guest closes the connection.
pub(crate) async fn connect(context: &Context, vm: &str, port: u16) -> Result<(), Failure> {
    let (mut from_guest, mut to_guest) = tokio::io::split(context.client.connect_port(vm, port).await?);
    let send = async {
        let mut input = terminal::stdin_channel();
        while let Some(bytes) = input.recv().await {
            to_guest.write_all(&bytes).await?;
            to_guest.flush().await?;
        }
        to_guest.shutdown().await
    };
    // A failure to send also ends the other direction, after the guest's last bytes.
    let send = async {
        let _: io::Result<()> = send.await;
        std::future::pending().await
    };
    let receive = async {
        let mut buffer = vec![0; READ_BUFFER_BYTES];
        loop {
            match from_guest.read(&mut buffer).await {
                Ok(0) => return Ok(()),
                Ok(length) => output::print_bytes(&buffer[..length])?,
                Err(error) => {
                    return Err(ClientError::ConnectionLost {
                        server: format!("port {port} of VM {vm}"),
                        reason: error.to_string(),
                    }
                    .into());
                }
            }
        }
    };
    tokio::select! {
        result = receive => result,
        never = send => never,
    }
}

/// Replaces this process with `ssh`, which runs `vm connect` as its proxy.
pub(crate) async fn run(context: &Context, connection: Connection, args: SshArgs) -> Result<(), Failure> {
    let (user, vm) =
        args.destination.rsplit_once('@').map_or((None, &*args.destination), |(user, vm)| (Some(user), vm));
    let vm = context.client.call(routes::vms_show(vm)).await?.item;
    let user = user.or(vm.spec.first_boot.as_ref().and_then(|first_boot| Some(&*first_boot.user.as_ref()?.name)));
    let program =
        std::env::current_exe().map_err(|error| Failure::Local(format!("cannot find this program: {error}")))?;
    let mut ssh = Command::new("ssh");
    ssh.arg("-o").arg(format!(
        "ProxyCommand={} vm connect {} %p",
        quote_proxy_argument(&program.to_string_lossy()),
        vm.id
    ));
    // Names and addresses are reused, and the ID is not, so a new VM causes no warning about a changed host key.
    ssh.arg("-o").arg(format!("HostKeyAlias={}", vm.id));
    ssh.args(user.into_iter().flat_map(|user| ["-l", user]));
    // A valid host name never starts with a hyphen, and lets `Host` sections of ssh_config apply.
    ssh.arg(names::guest_hostname(&vm.name).unwrap_or_else(|| vm.id.to_string())).args(args.arguments);
    let Connection { socket, server, ca, token_file } = connection;
    let server = (!server.is_empty()).then(|| OsString::from(server.join(",")));
    let variables = [
        ("SOCKET", Some(socket.into())),
        ("SERVER", server),
        ("CA", ca.map(Into::into)),
        ("TOKEN_FILE", token_file.map(Into::into)),
    ];
    // The variables below already hold the values of the context.
    ssh.env_remove("QUORATE_CONTEXT");
    ssh.envs(variables.into_iter().filter_map(|(name, value)| Some((format!("QUORATE_{name}"), value?))));
    Err(Failure::Local(format!("cannot run ssh: {}; {}", ssh.exec(), distro::Package::SshClient.install_hint())))
}

/// ssh expands `%`, then passes the command to a shell.
fn quote_proxy_argument(text: &str) -> String {
    format!("'{}'", text.replace('%', "%%").replace('\'', r"'\''"))
}
