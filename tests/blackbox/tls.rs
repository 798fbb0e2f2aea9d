//! TLS on the client ports, with a certificate that is replaced while the node runs.

use std::{fs, path::Path, sync::Arc};

use rcgen::{CertifiedKey, generate_simple_self_signed};
use shard_cache_client::{CallOptions, Client, ClientError, ClientOptions, Ttl, Value};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore, SupportedProtocolVersion,
        pki_types::{CertificateDer, ServerName, pem::PemObject as _},
        version::{TLS12, TLS13},
    },
};

use crate::harness::{
    LaunchOptions, NodeProcess, PATIENCE, command::run, met, node::scratch_file, until,
};

/// Writes a certificate for this machine and its private key. Returns the certificate.
pub(crate) fn certify(certificate: &Path, key: &Path) -> String {
    let names = vec!["127.0.0.1".to_owned(), "localhost".to_owned()];
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed(names).expect("valid names");
    fs::write(key, signing_key.serialize_pem()).expect("the file can be written");
    fs::write(certificate, cert.pem()).expect("the file can be written");
    cert.pem()
}

async fn ask(node: &NodeProcess, authority: &str) -> Result<(), ClientError> {
    let options = ClientOptions {
        timeout: PATIENCE,
        ..ClientOptions::default()
    };
    let endpoint = node.addresses().grpc.to_string();
    let client = Client::connect_tls(&endpoint, options, authority.as_bytes()).await?;
    let call = CallOptions::default();
    let set = client.set("k", Value::from("v"), Ttl::Never, &call);
    set.await.map(|_| ())
}

/// Sends text over TLS. Returns the response.
pub(crate) async fn answered(port: std::net::SocketAddr, authority: &str, sent: &str) -> String {
    answered_by(&TLS13, port, authority, sent).await
}

async fn answered_by(
    version: &'static SupportedProtocolVersion,
    port: std::net::SocketAddr,
    authority: &str,
    sent: &str,
) -> String {
    let mut roots = RootCertStore::empty();
    let authority = CertificateDer::from_pem_slice(authority.as_bytes());
    roots
        .add(authority.expect("a certificate"))
        .expect("a valid root certificate");
    #[expect(deprecated, reason = "the only provider that is compiled in")]
    let config = ClientConfig::builder_with_protocol_versions(&[version])
        .with_root_certificates(roots)
        .with_no_client_auth();
    let socket = TcpStream::connect(port)
        .await
        .expect("the port accepts connections");
    let name = ServerName::from(port.ip());
    let connected = TlsConnector::from(Arc::new(config)).connect(name, socket);
    let mut stream = connected.await.expect("the certificate is known");
    stream.write_all(sent.as_bytes()).await.expect("it is sent");
    let mut response = vec![0; 1024];
    let read = stream.read(&mut response).await.expect("an answer");
    String::from_utf8_lossy(&response[..read]).into_owned()
}

#[tokio::test]
async fn every_client_port_uses_tls_and_a_new_certificate_needs_no_restart() {
    let [certificate, key] = ["tls.crt", "tls.key"].map(scratch_file);
    let first = certify(&certificate, &key);
    let sentinel = shard_cache_launcher::free_port().expect("a free port");
    let sentinel = std::net::SocketAddr::from(([127, 0, 0, 1], sentinel));
    let node = LaunchOptions::new("n1", 1)
        .setting("cluster.bootstrap_wait", "100ms")
        .setting("security.certificate_file", certificate.display())
        .setting("security.key_file", key.display())
        .setting("server.resp.sentinel_port", sentinel.port())
        .start()
        .await;
    until("the node serves over TLS", PATIENCE, async || {
        ask(&node, &first).await.map_err(|error| error.to_string())
    })
    .await;
    let addresses = node.addresses();
    for version in [&TLS12, &TLS13] {
        let pong = answered_by(version, addresses.grpc, &first, "PING\r\n").await;
        assert_eq!(pong, "+PONG\r\n");
        let role = answered_by(version, sentinel, &first, "ROLE\r\n").await;
        assert!(role.contains("sentinel"), "{role}");
        let request = "GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n";
        let live = answered_by(version, addresses.http, &first, request).await;
        assert!(live.starts_with("HTTP/1.1 200"), "{live}");
    }
    let (endpoint, file) = (
        addresses.grpc.to_string(),
        certificate.display().to_string(),
    );
    run(&["get", "k", "--endpoint", &endpoint, "--ca-file", &file])
        .await
        .prints(0, "v");
    for generator in ["wire", "client"] {
        let load = ["bench", "set", "--duration", "100ms", "--keys", "10"];
        let way = ["--generator", generator, "--endpoint", &endpoint];
        run(&[&load[..], &way, &["--ca-file", &file]].concat())
            .await
            .exits(0);
    }

    let second = certify(&certificate, &key);
    let reload = ["node", "reload", "--endpoint", &endpoint];
    // The node may already have reloaded the files by itself.
    run(&reload).await.exits(0);
    ask(&node, &second)
        .await
        .expect("the new certificate is in use");
    let refused = ask(&node, &first).await;
    met(refused.is_err(), "it is accepted").expect("the old certificate is not in use");
    for file in [certificate, key] {
        drop(fs::remove_file(file));
    }
}
