//! A guest's console as a byte stream. Any host of the site proxies it from the host that runs the guest.

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use hostd_api::network::CaptureBody;
use hostd_api::routes::{self, NotJson, Request};
use hostd_api::{CONSOLE_PROTOCOL, PORT_PROTOCOL, SCREENSHOT_PROTOCOL, VNC_PROTOCOL};
use reqwest::{StatusCode, Upgraded, header};

use super::call::encode;
use super::{Client, ClientError};

impl Client {
    pub async fn open_console(&self, vm: &str) -> Result<Upgraded, ClientError> {
        self.open_upgraded(routes::vms_console_open(vm), CONSOLE_PROTOCOL).await
    }

    /// RFB, for a VNC viewer.
    pub async fn open_vnc(&self, vm: &str) -> Result<Upgraded, ClientError> {
        self.open_upgraded(routes::vms_screen(vm), VNC_PROTOCOL).await
    }

    /// A screenshot, as PNG.
    pub async fn screenshot(&self, vm: &str) -> Result<Upgraded, ClientError> {
        self.open_upgraded(routes::vms_picture(vm), SCREENSHOT_PROTOCOL).await
    }

    /// A TCP connection to a port of the guest.
    pub async fn connect_port(&self, vm: &str, port: u16) -> Result<Upgraded, ClientError> {
        self.open_upgraded(routes::vms_ports_connect(vm, &port.to_string()), PORT_PROTOCOL).await
    }

    /// The frames of a NIC, as a pcapng file.
    pub async fn capture(
        &self,
        vm: &str,
        nic: &str,
        limits: CaptureBody,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>>, ClientError> {
        let request = encode(routes::vms_nics_capture(vm, nic, &limits))?;
        let (endpoint, response) = self.send(&|endpoint| endpoint.build(&request)).await?;
        Ok(response.bytes_stream().map_err(|error| ClientError::from_transport(endpoint, error)))
    }

    /// The size and the content of an ELF core file with the guest's memory.
    pub async fn memory_dump(
        &self,
        vm: &str,
    ) -> Result<(u64, impl Stream<Item = Result<Bytes, ClientError>>), ClientError> {
        let request = encode(routes::vms_memory_dump(vm))?;
        let (endpoint, response) = self.send(&|endpoint| endpoint.build(&request)).await?;
        let Some(size_bytes) = response.content_length() else {
            return Err(ClientError::UnexpectedResponse {
                server: endpoint.to_string(),
                status: response.status().as_u16(),
            });
        };
        Ok((size_bytes, response.bytes_stream().map_err(|error| ClientError::from_transport(endpoint, error))))
    }

    async fn open_upgraded(&self, request: Request<NotJson>, protocol: &str) -> Result<Upgraded, ClientError> {
        let request = encode(request)?;
        let build = |endpoint: &super::connect::Endpoint| {
            endpoint.build(&request).header(header::CONNECTION, "Upgrade").header(header::UPGRADE, protocol)
        };
        let (endpoint, response) = self.send(&build).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(ClientError::UnexpectedResponse {
                server: endpoint.to_string(),
                status: response.status().as_u16(),
            });
        }
        response.upgrade().await.map_err(|error| ClientError::from_transport(endpoint, error))
    }
}
