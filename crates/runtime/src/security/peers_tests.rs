use std::{net::Ipv4Addr, path::PathBuf};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

use super::*;
use crate::{
    clock::{LeapClock, SystemClock},
    security::Secret,
};

/// Settings with these secrets, which are read from a file.
fn settings(cluster_id: &str, mode: SecurityMode, secrets: &[&Secret]) -> PeerSettings {
    let file = scratch();
    let text: String = secrets.iter().map(|secret| secret.encoded()).collect();
    std::fs::write(&file, text).expect("the file can be written");
    let config = SecurityConfig {
        secret_file: Some(file.clone()),
        mode: Some(mode),
        ..SecurityConfig::default()
    };
    let settings = PeerSettings::of(cluster_id, &config).expect("they are secrets");
    std::fs::remove_file(file).expect("it was written");
    settings
}

fn scratch() -> PathBuf {
    let name = format!("shard-cache-settings-{:?}", std::thread::current().id());
    std::env::temp_dir().join(format!("{name}-{}", std::process::id()))
}

/// Connects two nodes. Returns the result of the accepting side, and whether a message was echoed.
async fn connect(
    dialing: &PeerSecurity,
    accepting: &PeerSecurity,
) -> (Result<Stream, AcceptError>, bool) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
    let listener = listener.expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    let acceptor = async {
        let (socket, _) = listener.accept().await.map_err(AcceptError::Lost)?;
        let mut stream = accepting.accept(socket, &SystemClock::new()).await?;
        let mut word = [0; 4];
        stream
            .read_exact(&mut word)
            .await
            .map_err(AcceptError::Lost)?;
        stream.write_all(&word).await.map_err(AcceptError::Lost)?;
        stream.flush().await.map_err(AcceptError::Lost)?;
        Ok(stream)
    };
    let dialer = async {
        let mut stream = dialing.connect(address).await?;
        stream.write_all(b"word").await?;
        stream.flush().await?;
        let mut word = [0; 4];
        stream.read_exact(&mut word).await?;
        io::Result::Ok(word)
    };
    let (accepted, echoed) = tokio::join!(acceptor, dialer);
    (accepted, echoed.is_ok_and(|word| word == *b"word"))
}

#[tokio::test]
async fn nodes_with_a_common_secret_connect() {
    let (old, new) = (Secret::generate().unwrap(), Secret::generate().unwrap());
    let of = |secrets: &[&Secret]| PeerSecurity::new(settings("c", SecurityMode::Require, secrets));
    // During a rotation, the two sides may use different secrets.
    for (dialing, accepting) in [
        (of(&[&old]), of(&[&old])),
        (of(&[&old, &new]), of(&[&new, &old])),
    ] {
        let (accepted, answered) = connect(&dialing, &accepting).await;
        assert!(answered);
        assert!(matches!(accepted.unwrap().proof(), Authentication::Key(_)));
    }
}

#[tokio::test]
async fn nodes_without_a_common_secret_do_not_connect() {
    let (ours, other) = (Secret::generate().unwrap(), Secret::generate().unwrap());
    let require = SecurityMode::Require;
    let member = PeerSecurity::new(settings("c", require, &[&ours]));
    let outsiders = [
        PeerSecurity::new(settings("c", require, &[&other])),
        PeerSecurity::new(settings("another", require, &[&ours])),
    ];
    for outsider in &outsiders {
        for (dialing, accepting) in [(outsider, &member), (&member, outsider)] {
            let (accepted, answered) = connect(dialing, accepting).await;
            assert!(matches!(accepted, Err(AcceptError::Untrusted(_))));
            assert!(!answered);
        }
    }
    let (accepted, answered) = connect(&PeerSecurity::off(), &member).await;
    assert!(matches!(accepted, Err(AcceptError::Plain)) && !answered);
    let (accepted, answered) = connect(&member, &PeerSecurity::off()).await;
    assert!(matches!(accepted, Err(AcceptError::Untrusted(_))) && !answered);
}

/// Nodes can connect if their security modes are at most one step apart in the order `off`, `accept`, `send`,
/// `require`.
#[tokio::test]
async fn a_secret_is_rolled_out_in_steps() {
    use SecurityMode::{Accept, Require, Send};
    let secret = Secret::generate().unwrap();
    let at = |mode| PeerSecurity::new(settings("c", mode, &[&secret]));
    let steps = [PeerSecurity::off(), at(Accept), at(Send), at(Require)];
    for (place, step) in steps.iter().enumerate() {
        let adjacent = steps.iter().skip(place.saturating_sub(1)).take(3);
        for other in adjacent.take_while(|other| !Arc::ptr_eq(other, &steps[3]) || place > 1) {
            assert!(connect(step, other).await.1, "from step {place}");
        }
    }
    assert!(!connect(&steps[1], &steps[3]).await.1);
    let protected = |security: &PeerSecurity| security.sealing().borrow().seals;
    assert_eq!(
        steps.each_ref().map(|it| protected(it)),
        [false, false, true, true]
    );
}

#[tokio::test]
async fn connections_end_after_their_secret_is_removed() {
    let (old, new) = (Secret::generate().unwrap(), Secret::generate().unwrap());
    let require = SecurityMode::Require;
    let security = PeerSecurity::new(settings("c", require, &[&old, &new]));
    let key = |secret| {
        let tls = Tls::new("c", std::slice::from_ref(secret));
        Authentication::Key(tls.own().to_vec())
    };
    let clock = LeapClock::default();
    security.put(settings("c", require, &[&new]));
    security.revoked(key(&old), &clock).await;
    let stays = security.revoked(key(&new), &clock);
    tokio::select! {
        biased;
        () = stays => panic!("the secret is still valid"),
        () = tokio::task::yield_now() => {}
    }
}
