//! A real server of an object store, with the bucket `backups`.

use std::fs;
use std::net::SocketAddrV4;

use verify::cluster::{Background, Cluster, eventually, free_addresses};

use super::message::Request;
use crate::backup::LIMIT;

/// The published key of Azurite's account, and a shared access signature that it has signed.
pub(super) const AZURITE_KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";
pub(super) const AZURITE_SIGNATURE: &str = "sv=2019-12-12&ss=b&srt=sco&sp=rwdlac&\
    se=2099-01-01T00%3A00%3A00Z&sig=YKAtmJudHaH98kax9IHOYkiCF9veHhGg4TBHNwluLXo%3D";

const SEAWEEDFS_FILER_PORT: u16 = 8888;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Product {
    Minio,
    SeaweedFs,
    Azurite,
}

pub(super) struct Server {
    pub(super) product: Product,
    pub(super) address: SocketAddrV4,
    program: String,
    process: Option<Background>,
}

impl Server {
    pub(super) fn from_environment(cluster: &Cluster) -> Option<Server> {
        let program = std::env::var("OBJECT_STORE_BIN").ok()?;
        let product = match program.rsplit('/').next().unwrap() {
            "minio" => Product::Minio,
            "weed" => Product::SeaweedFs,
            "azurite-blob" => Product::Azurite,
            other => panic!("OBJECT_STORE_BIN names the unknown program {other}"),
        };
        let directory = if product == Product::Minio { "store/backups" } else { "store" };
        fs::create_dir_all(cluster.directory().join(directory)).unwrap();
        let mut server = Server { product, address: free_addresses(1)[0], program, process: None };
        server.set_running(cluster, true);
        Some(server)
    }

    fn command(&self) -> String {
        let (program, host, port) = (&self.program, self.address.ip(), self.address.port());
        match self.product {
            Product::Minio => format!(
                "env MINIO_ROOT_USER=key-id MINIO_ROOT_PASSWORD=secret-key MINIO_BROWSER=off \
                 MINIO_UPDATE=off HOME=. {program} server --quiet --address {host}:{port} store"
            ),
            Product::SeaweedFs => format!(
                "env AWS_ACCESS_KEY_ID=key-id AWS_SECRET_ACCESS_KEY=secret-key NO_PROXY='*' \
                 {program} server -dir=store -ip={host} -master.telemetry=false -master.peers=none \
                 -master.volumeSizeLimitMB=100 -volume.max=20 -volume.minFreeSpace=0 \
                 -filer.localSocket=filer.sock -s3 -s3.port={port} -s3.port.iceberg=0 \
                 -s3.localSocket=s3.sock"
            ),
            Product::Azurite => format!(
                "{program} --silent --disableTelemetry --skipApiVersionCheck --location store \
                 --blobHost {host} --blobPort {port}"
            ),
        }
    }

    /// Whether it responds, and has the bucket.
    fn is_ready(&self) -> bool {
        let send = |address, line: &str, statuses: &[&str]| {
            let head = format!("{line} HTTP/1.1\r\nHost: {address}\r\nContent-Length: 0\r\n");
            let response = Request { head, body: Vec::new() }.forward(address).unwrap_or_default();
            statuses.iter().any(|it| response.starts_with(format!("HTTP/1.1 {it}").as_bytes()))
        };
        let filer = SocketAddrV4::new(*self.address.ip(), SEAWEEDFS_FILER_PORT);
        match self.product {
            Product::Minio => send(self.address, "GET /minio/health/cluster", &["200"]),
            Product::SeaweedFs => {
                send(filer, "POST /buckets/backups/", &["201", "409"])
                    && send(self.address, "GET /status", &["200"])
            }
            Product::Azurite => {
                let create = "PUT /devstoreaccount1/backups?restype=container";
                send(self.address, &format!("{create}&{AZURITE_SIGNATURE}"), &["201", "409"])
            }
        }
    }

    pub(super) fn set_running(&mut self, cluster: &Cluster, should_run: bool) {
        match &mut self.process {
            // Azurite saves its list of blobs only every few seconds, and when it is stopped.
            Some(process) if !should_run && self.product == Product::Azurite => {
                process.signal(rustix::process::Signal::TERM);
                process.wait();
                self.process = None;
            }
            _ if !should_run => self.process = None,
            Some(_) => {}
            None => {
                self.process = Some(cluster.background(&self.command()));
                eventually("the object store to be ready", LIMIT, || self.is_ready().then_some(()));
            }
        }
    }
}
