//! Forwards a loopback port to the hosts' portal, whose network a local browser cannot reach.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream as Connected};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use hostd_api::PORT;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::stage::ScenarioContext;
use crate::net;
use crate::state::HostId;

/// A powered-off host never responds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Prints the sign-in link. It works while the scenario runs, and fails over to another host.
pub(crate) async fn open(stage: &ScenarioContext, via: HostId) -> Result<()> {
    let link = stage.quorate_json(via, &["web"]).await?;
    let link = link["url"].as_str().context("`quorate web` prints no link")?;
    let (_, secret) = link.split_once("/#").context("the link has no secret")?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    println!(
        "\nWatch it in a browser on this machine; it will warn of the hosts' certificate:\n  https://{address}/#{secret}\n"
    );
    let other_hosts = stage.hosts().filter(|host| *host != via);
    let addresses = [via].into_iter().chain(other_hosts).map(|host| format!("{}:{PORT}", host.address()).parse());
    let hosts: Arc<[SocketAddr]> = addresses.collect::<Result<_, _>>()?;
    let netns: Arc<str> = format!("quorate-lab-{}", stage.dir.path_hash()).into();
    tokio::spawn(async move {
        while let Ok((browser, _)) = listener.accept().await {
            tokio::spawn(forward(browser, hosts.clone(), netns.clone()));
        }
    });
    Ok(())
}

async fn forward(mut browser: TcpStream, hosts: Arc<[SocketAddr]>, netns: Arc<str>) {
    // Uses its own thread, because entering a network namespace is permanent for a thread.
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(connect(&hosts, &netns)));
    let Ok(Ok(host)) = receiver.await else { return };
    if let Ok(mut host) = TcpStream::from_std(host) {
        // Either side may hang up at any time.
        let _ = copy_bidirectional(&mut browser, &mut host).await;
    }
}

fn connect(hosts: &[SocketAddr], netns: &str) -> io::Result<Connected> {
    net::enter(netns).map_err(io::Error::other)?;
    let first_reachable = hosts.iter().find_map(|host| Connected::connect_timeout(host, CONNECT_TIMEOUT).ok());
    let stream = first_reachable.ok_or(io::ErrorKind::HostUnreachable)?;
    stream.set_nonblocking(true)?;
    Ok(stream)
}
