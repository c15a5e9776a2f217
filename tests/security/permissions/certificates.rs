//! The CA of the cluster, and TLS connections with a client certificate of any name.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use rustls::crypto::ring;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate without a common name is anonymous.
fn parameters(common_name: Option<&str>, hosts: Vec<String>) -> CertificateParams {
    let mut parameters = CertificateParams::new(hosts).unwrap();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "test");
    if let Some(name) = common_name {
        parameters.distinguished_name.push(DnType::CommonName, name);
    }
    parameters
}

impl Authority {
    /// Writes `ca.crt`, and `server.crt` and `server.key` for all servers.
    pub(crate) fn create(directory: &Path, hosts: &[Ipv4Addr]) -> Authority {
        let mut ca = parameters(Some("CA"), Vec::new());
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let server = parameters(Some("server"), hosts.iter().map(ToString::to_string).collect());
        let server = server.signed_by(&key, &ca).unwrap();
        let files = [
            ("ca.crt", ca.pem()),
            ("server.crt", server.pem()),
            ("server.key", key.serialize_pem()),
        ];
        for (name, text) in files {
            std::fs::write(directory.join(name), text).unwrap();
        }
        Authority(ca)
    }

    #[allow(deprecated, reason = "the servers use this provider")]
    pub(crate) async fn connect(
        &self,
        address: SocketAddrV4,
        common_name: Option<&str>,
        protocol: &str,
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (mut client, key) = (parameters(common_name, Vec::new()), KeyPair::generate().unwrap());
        client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let chain = vec![client.signed_by(&key, &self.0).unwrap().der().clone()];
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(ring::default_provider().into());
        let config =
            config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let mut config = config.with_client_auth_cert(chain, key).unwrap();
        config.alpn_protocols = vec![protocol.into()];
        TlsConnector::from(Arc::new(config)).connect(ServerName::from(*address.ip()), stream).await
    }
}
