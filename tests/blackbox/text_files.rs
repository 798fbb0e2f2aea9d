//! Nodes and commands read text files as any editor saves them, and `config check` reads the files of a node.

use std::{fs, path::Path};

use crate::harness::{
    LaunchOptions, PATIENCE,
    command::run,
    files::{Files, read, write},
    met, until,
};

/// Converts a file to UTF-16 with a byte order mark and CR line ends.
fn convert(file: &Path) {
    let text = format!("\u{feff}{}", read(file).replace('\n', "\r"));
    let bytes: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(file, bytes).expect("the file can be written");
}

#[tokio::test]
async fn files_in_utf_16_with_cr_line_ends_work() {
    let mut files = Files::default();
    let secret = files.secret("cluster.secret").await;
    let [config, users, token, certificate, key] =
        ["node.yaml", "users.yaml", "token", "tls.crt", "tls.key"].map(|name| files.add(name));
    let users_flag = format!("--users={}", users.display());
    let first = run(&["user", "new", "first", "--right=admin", &users_flag]).await;
    write(&token, &first.exits(0).stdout);
    convert(&users);
    run(&["user", "new", "second", &users_flag]).await.exits(0);
    let issued =
        rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    write(&certificate, &issued.cert.pem());
    write(&key, &issued.signing_key.serialize_pem());
    let fields = [
        ("secret", &secret),
        ("users", &users),
        ("certificate", &certificate),
        ("key", &key),
    ];
    let fields = fields.map(|(name, file)| format!("  {name}_file: {}\n", file.display()));
    write(
        &config,
        &format!("# A node.\nsecurity:\n{}", fields.concat()),
    );
    for file in [&secret, &config, &users, &token, &certificate, &key] {
        convert(file);
    }

    let launch = LaunchOptions::new("n1", 1)
        .argument("--config")
        .argument(config.display());
    let node = launch
        .setting("cluster.bootstrap_wait", "100ms")
        .start()
        .await;
    let set = format!("set k v --ca-file {}", certificate.display());
    until("a write with the token", PATIENCE, async || {
        let ended = node
            .run(&format!("{set} --token-file {}", token.display()))
            .await;
        met(ended.code == 0, ended.stderr)
    })
    .await;
    node.run(&set)
        .await
        .exits(1)
        .complains(&["requires the token"]);
}

#[tokio::test]
async fn config_check_reads_the_secret_and_the_users() {
    let mut files = Files::default();
    let [config, file] = ["node.yaml", "file"].map(|name| files.add(name));
    let name = file.display().to_string();
    let check = async |field: &str| {
        write(&config, &format!("security:\n  {field}: {name}\n"));
        run(&["config", "check", &config.display().to_string()]).await
    };
    check("users_file")
        .await
        .exits(7)
        .complains(&[&name, "cannot be read"]);
    run(&["secret", "new", &name]).await.exits(0);
    check("secret_file").await.exits(0);
    let refused = check("users_file")
        .await
        .exits(7)
        .complains(&["not a valid users file"]);
    assert!(!refused.stderr.contains(read(&file).trim()), "{refused:?}");
    write(&file, "[]\n");
    check("users_file").await.exits(0);
    check("secret_file")
        .await
        .exits(7)
        .complains(&["not a valid secret file"]);
}
