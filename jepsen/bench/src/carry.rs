//! Migration stream throughput over one or more TLS connections on loopback, with optional delay. No VMM is involved:
//! the source sends zeros and the destination discards them.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;
use clap::Args;
use comfy_table::presets::ASCII_MARKDOWN;
use comfy_table::{CellAlignment, Table};
use consensus::pki::{Clients, ClusterCa, HostKey, Identity, server_name};
use hostd_agent::migration::channels::{gather, scatter};
use rustls::pki_types::ServerName;
use statemachine::{HostId, SiteId};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use uuid::Uuid;

use super::network;

const CONNECTIONS: [u16; 4] = [1, 2, 4, 8];
const ALPN: &[&[u8]] = &[b"http/1.1"];

#[derive(Debug, Args)]
pub struct CarryArgs {
    /// MiB to transfer per run
    #[arg(long, default_value_t = 512)]
    mib: u64,
    /// Runs for each number of connections
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// One-way packet delay in milliseconds (needs root for a network namespace)
    #[arg(long, default_value_t = 0)]
    delay_ms: u32,
}

impl CarryArgs {
    pub fn delay_network(&self) -> anyhow::Result<()> {
        if self.delay_ms == 0 { Ok(()) } else { network::delay(self.delay_ms) }
    }
}

pub async fn run(args: &CarryArgs) -> anyhow::Result<()> {
    let road = Link::build().await?;
    let mut rates = CONNECTIONS.map(|_| Vec::new());
    for _ in 0..args.rounds {
        for (count, rates) in CONNECTIONS.into_iter().zip(&mut rates) {
            rates.push(road.transfer(count, args.mib << 20).await?);
        }
    }
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header(["connections", "MiB/s", "least", "most"]);
    for (count, mut rates) in CONNECTIONS.into_iter().zip(rates) {
        rates.sort_by(f64::total_cmp);
        let cell = |rate: Option<&f64>| rate.map_or(String::new(), |rate| format!("{rate:.0}"));
        table.add_row([count.to_string(), cell(rates.get(rates.len() / 2)), cell(rates.first()), cell(rates.last())]);
    }
    for column in table.column_iter_mut() {
        column.set_cell_alignment(CellAlignment::Right);
    }
    println!("{table}");
    Ok(())
}

/// Two hosts on loopback.
struct Link {
    listener: TcpListener,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl Link {
    async fn build() -> anyhow::Result<Link> {
        let site = SiteId(Uuid::from_u128(1));
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64;
        let ca = ClusterCa::create(site, now_ms)?;
        let identity = |host: HostId| -> anyhow::Result<Identity> {
            let key = HostKey::generate()?;
            let issued = ca.sign_request(&key.signing_request()?, host, &[], now_ms)?;
            Ok(Identity::new(ca.certificate_pem(), &issued.certificate_pem, &key.to_pem())?)
        };
        let (source, target) = (HostId(1), HostId(2));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context("listen on loopback")?;
        let acceptor = TlsAcceptor::from(Arc::new(identity(target)?.server_config(Clients::Required, ALPN)?));
        let connector = TlsConnector::from(Arc::new(identity(source)?.client_config(ALPN)?));
        Ok(Link { listener, acceptor, connector, name: server_name(site, target).try_into()? })
    }

    async fn connection(&self) -> anyhow::Result<(client::TlsStream<TcpStream>, server::TlsStream<TcpStream>)> {
        let dial = async {
            let stream = TcpStream::connect(self.listener.local_addr()?).await?;
            stream.set_nodelay(true)?;
            Ok(self.connector.connect(self.name.clone(), stream).await?)
        };
        let accept = async {
            let (stream, _) = self.listener.accept().await?;
            Ok(self.acceptor.accept(stream).await?)
        };
        tokio::try_join!(dial, accept)
    }

    /// Returns the throughput in MiB/s.
    async fn transfer(&self, connections: u16, bytes: u64) -> anyhow::Result<f64> {
        let mut ends = Vec::new();
        for _ in 0..connections {
            ends.push(self.connection().await?);
        }
        let (near, far): (Vec<_>, Vec<_>) = ends.into_iter().unzip();
        let began = Instant::now();
        let sending = tokio::spawn(async move { scatter(tokio::io::repeat(0).take(bytes), near).await });
        gather(far, &mut tokio::io::sink()).await?;
        let took = began.elapsed();
        sending.await??;
        Ok((bytes >> 20) as f64 / took.as_secs_f64())
    }
}
