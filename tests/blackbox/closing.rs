//! Secures a running cluster under load, in the steps of docs/security.md: cluster secret, TLS, users, client
//! certificates.

use std::path::Path;

use shard_cache_client::{CallOptions, Client, ClientError, TlsOptions};
use tonic::Code;

use crate::{
    harness::{
        Cluster, NodeProcess, RESPONSE_TIMEOUT,
        command::run,
        files::{Files, read, write},
        load::{Load, read_back, some},
        node::client_options,
    },
    secret::{ACKED_PER_STEP, LOAD},
    tls::certify,
};

/// The files that `docs/security.md` tells operators to create.
struct GuideFiles {
    /// The YAML lines of the `security` section that name the files. `security.mode` is not among them.
    settings: String,
    tls: TlsOptions,
    shop: String,
    /// Command-line flags with an operator's credentials.
    operator: Vec<String>,
}

impl GuideFiles {
    async fn new(files: &mut Files) -> Self {
        let secret = files.secret("cluster.secret").await;
        let [certificate, key, own, own_key, identity, users, token] = [
            "tls.crt",
            "tls.key",
            "client.crt",
            "client.key",
            "client.pem",
            "users.yaml",
            "operator.token",
        ]
        .map(|name| files.add(name));
        let authority = certify(&certificate, &key);
        let own_text = certify(&own, &own_key);
        write(&identity, &[own_text, read(&own_key)].concat());
        let user = async |name: &str, right: &str| {
            let file = users.display().to_string();
            let made = run(&["user", "new", name, "--right", right, "--users", &file]).await;
            made.exits(0).stdout
        };
        let shop = user("shop", "read,write").await;
        write(&token, &user("operator", "admin").await);
        let setting = |name: &str, file: &Path| format!("  {name}: {}\n", file.display());
        let flag = |name: &str, file: &Path| [name.to_owned(), file.display().to_string()];
        Self {
            settings: [
                setting("secret_file", &secret),
                setting("certificate_file", &certificate),
                setting("key_file", &key),
                setting("client_ca_file", &own),
                setting("users_file", &users),
            ]
            .concat(),
            tls: TlsOptions {
                authorities: authority.into_bytes(),
                identity: read(&identity).into_bytes(),
            },
            shop,
            operator: [
                flag("--ca-file", &certificate),
                flag("--certificate-file", &identity),
                flag("--token-file", &token),
            ]
            .concat(),
        }
    }

    async fn client(&self, node: &NodeProcess) -> Client {
        let endpoint = [node.addresses().grpc.to_string()];
        let options = client_options(RESPONSE_TIMEOUT);
        let client = Client::connect_secured(&endpoint, options, &self.tls).await;
        let client = client.expect("the certificates are known");
        client.authorize(&self.shop).expect("it is a token");
        client
    }

    /// Reloads the configuration of each node, and waits for further successful requests.
    async fn reload(&self, cluster: &Cluster, load: &Load) {
        for node in cluster.nodes() {
            let endpoint = node.addresses().grpc.to_string();
            let mut words = vec!["node", "reload", "--endpoint", &endpoint];
            words.extend(self.operator.iter().map(String::as_str));
            run(&words).await.exits(0);
            load.wait_for_more(ACKED_PER_STEP).await;
        }
    }
}

#[tokio::test]
async fn a_running_cluster_is_secured_without_failed_requests() {
    let mut files = Files::default();
    let made = GuideFiles::new(&mut files).await;
    let config = files.add("node.yaml");
    let set_mode = |mode: &str| {
        let settings = format!("security:\n  mode: {mode}\n{}", made.settings);
        write(&config, &settings);
    };
    write(&config, "");
    let cluster = Cluster::start_by(&config).await;
    let open = cluster.clients().await;
    let load = Load::start(&open, LOAD);
    set_mode("accept");
    for node in cluster.nodes() {
        node.run("node reload").await.exits(0);
        load.wait_for_more(ACKED_PER_STEP).await;
    }
    set_mode("send");
    made.reload(&cluster, &load).await;

    // Clients switch to TLS and a token while the nodes still accept clients without them.
    let mut closed = Vec::new();
    for node in cluster.nodes() {
        closed.push(made.client(node).await);
    }
    let secured = Load::start(&closed, LOAD);
    secured.wait_for_more(ACKED_PER_STEP).await;
    let before = load.finish().await;
    let sum = async |name, labels| cluster.sum(&[0, 1, 2], name, &[labels]).await;
    let tolerated = sum("shardcache_access_denied_total", ("reason", "tolerated")).await;
    assert!(tolerated > 0);
    let downs = sum("shardcache_member_transitions_total", ("to", "down")).await;
    assert_eq!(downs, 0);

    set_mode("require");
    made.reload(&cluster, &secured).await;
    let after = secured.finish().await;
    for report in [&before, &after] {
        let (ok, failed) = report.tally(|_| true);
        assert!(ok > 0 && failed.is_empty(), "{}", some(&failed));
        let lost = read_back(&closed, &report.acked).await;
        assert!(lost.is_empty(), "{}", some(&lost));
    }

    // Without a certificate and a token, a client can only check the node's health.
    let refused = open[0].get("load-0-1", &CallOptions::default()).await;
    let is_unknown = |error: &ClientError| {
        matches!(
            error,
            ClientError::Rejected {
                code: Code::Unauthenticated,
                ..
            }
        )
    };
    assert!(refused.as_ref().is_err_and(is_unknown), "{refused:?}");
    let alive = cluster[0].http("/livez").await.expect("an answer");
    assert_eq!(alive.status, 200, "{}", alive.text());
}
