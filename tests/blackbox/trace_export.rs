//! The export of traces over both protocols of OTLP, with and without TLS.

use std::{net::SocketAddr, path::Path, sync::Arc};

use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    harness::{Cluster, LaunchOptions, PATIENCE, collector::Collector, node::scratch_file, until},
    tls::certify,
};

const PROTOCOLS: [&str; 2] = ["grpc", "http/protobuf"];

/// Starts a node that traces all requests, and sends it one.
async fn exporting(protocol: &str, endpoint: &str, files: &[(&str, &Path)]) -> Cluster {
    let node = LaunchOptions::new("n1", 1)
        .setting("cluster.bootstrap_wait", "100ms")
        .variable("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
        .variable("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
        .variable("OTEL_EXPORTER_OTLP_HEADERS", "x-api-key=secret")
        .variable("OTEL_TRACES_SAMPLER", "always_on")
        .variable("OTEL_BSP_SCHEDULE_DELAY", "50");
    let node = (files.iter()).fold(node, |node, (name, file)| {
        node.variable(name, file.display())
    });
    let cluster = Cluster::of(vec![node.start().await]);
    cluster.wait_until_ready().await;
    cluster[0].run("set k v").await.exits(0);
    cluster
}

async fn expect_export(collector: &Collector) {
    let header = async || collector.header("x-api-key").ok_or("no export".to_owned());
    assert_eq!(until("an export", PATIENCE, header).await, "secret");
}

async fn expect_logged(cluster: &Cluster, words: &str) {
    until(words, PATIENCE, async || {
        let log = cluster[0].log();
        log.contains(words).then_some(()).ok_or(log)
    })
    .await;
}

/// Terminates TLS in front of a collector, and requires the same certificate of its clients. Returns its base URL.
async fn secure(collector: SocketAddr, certificate: &Path, key: &Path) -> String {
    let certificate = CertificateDer::from_pem_file(certificate).expect("a certificate");
    let (provider, mut roots) = (shard_cache::security::provider(), RootCertStore::empty());
    roots.add(certificate.clone()).expect("a valid certificate");
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("supported versions")
        .with_client_cert_verifier(verifier.build().expect("a verifier"))
        .with_single_cert(
            vec![certificate],
            PrivateKeyDer::from_pem_file(key).expect("a key"),
        )
        .expect("the key of the certificate");
    config.alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handshake = acceptor.accept(stream);
            tokio::spawn(async move {
                copy_bidirectional(
                    &mut handshake.await?,
                    &mut TcpStream::connect(collector).await?,
                )
                .await
            });
        }
    });
    format!("https://localhost:{port}/otlp")
}

#[tokio::test]
async fn spans_are_exported_over_http_and_the_log_says_where() {
    let collector = Collector::start().await;
    let base = format!("{}/otlp", collector.endpoint());
    let cluster = exporting("http/protobuf", &base, &[]).await;
    expect_export(&collector).await;
    expect_logged(&cluster, "exporting traces of 100 % of the requests").await;
    expect_logged(&cluster, &format!("{base}/v1/traces")).await;
}

#[tokio::test]
async fn both_protocols_use_tls_and_trust_only_known_authorities() {
    let (certificate, key) = (scratch_file("collector.crt"), scratch_file("collector.key"));
    certify(&certificate, &key);
    for (protocol, authorities) in PROTOCOLS
        .into_iter()
        .zip(["OTEL_EXPORTER_OTLP_CERTIFICATE", "SSL_CERT_FILE"])
    {
        let collector = Collector::start().await;
        let url = secure(collector.address(), &certificate, &key).await;
        let files = [
            ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", &*certificate),
            ("OTEL_EXPORTER_OTLP_CLIENT_KEY", &key),
            (authorities, &certificate),
        ];
        let doubting = exporting(protocol, &url, &files[..2]).await;
        expect_logged(&doubting, "cannot connect: invalid peer certificate").await;
        assert!(collector.spans().is_empty());
        let _trusting = exporting(protocol, &url, &files).await;
        expect_export(&collector).await;
    }
}

#[tokio::test]
async fn a_node_serves_without_traces_if_a_certificate_is_missing() {
    let files = [("OTEL_EXPORTER_OTLP_CERTIFICATE", Path::new("/missing.pem"))];
    let cluster = exporting("grpc", "https://localhost:1", &files).await;
    expect_logged(&cluster, "/missing.pem cannot be read").await;
}

#[tokio::test]
async fn the_port_of_the_other_protocol_gets_a_remedy() {
    // A node's HTTP port speaks no gRPC, and its client port no HTTP/1.1.
    let other = Cluster::shared().await;
    let ports = [other[0].addresses().http, other[0].addresses().grpc];
    for ((protocol, port), wanted) in PROTOCOLS
        .into_iter()
        .zip(ports)
        .zip(PROTOCOLS.into_iter().rev())
    {
        let cluster = exporting(protocol, &format!("http://{port}"), &[]).await;
        expect_logged(
            &cluster,
            &format!("(telemetry.traces.protocol) to {wanted}"),
        )
        .await;
    }
}
