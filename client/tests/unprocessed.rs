//! Checks that calls which the server has not processed are reported as not applied. The mock servers speak minimal
//! HTTP/2.

#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot be set up has failed"
)]

use std::time::Duration;

use shard_cache_client::{CallOptions, Client, ClientError, ClientOptions, Outcome, Ttl, Value};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

/// A timeout that does not expire even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// The connection preface that a client sends before its first frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

/// `SETTINGS_MAX_CONCURRENT_STREAMS`.
const STREAMS_MAX: u16 = 3;
const REFUSED_STREAM: u32 = 7;
const ENHANCE_YOUR_CALM: u32 = 11;

async fn send(stream: &mut TcpStream, kind: u8, of: u32, payload: &[u8]) {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    let mut frame = length[1..].to_vec();
    frame.extend([kind, 0]);
    frame.extend(of.to_be_bytes());
    frame.extend(payload);
    stream.write_all(&frame).await.unwrap();
}

/// Reads frames until a request begins. Returns the id of its stream.
async fn request(stream: &mut TcpStream) -> u32 {
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; length as usize];
        stream.read_exact(&mut payload).await.unwrap();
        if head[3] == HEADERS {
            return u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
        }
    }
}

/// Connects a client to a mock server. Returns the server's socket and the client.
async fn connected(settings: &[u8]) -> (TcpStream, Client) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let options = ClientOptions {
        connect_timeout: PATIENCE,
        timeout: PATIENCE,
        ..ClientOptions::default()
    };
    let server = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut preface = vec![0; PREFACE.len()];
        stream.read_exact(&mut preface).await.unwrap();
        send(&mut stream, SETTINGS, 0, settings).await;
        stream
    };
    let (stream, client) = tokio::join!(server, Client::connect(&address, options));
    (stream, client.unwrap())
}

async fn write(client: &Client) -> ClientError {
    let call = CallOptions::default();
    let written = client.set("k", Value::from("v"), Ttl::Default, &call);
    written.await.unwrap_err()
}

#[tokio::test]
async fn a_call_on_a_refused_stream_was_not_applied() {
    let (mut stream, client) = connected(&[]).await;
    let server = async {
        // The client repeats the call three times.
        for _ in 0..4 {
            let id = request(&mut stream).await;
            send(&mut stream, RST_STREAM, id, &REFUSED_STREAM.to_be_bytes()).await;
        }
    };
    let (error, ()) = tokio::join!(write(&client), server);
    assert_eq!(error.outcome(), Outcome::NotApplied, "{error:?}");
}

#[tokio::test]
async fn the_outcome_is_unknown_if_the_connection_breaks_during_a_call() {
    let (mut stream, client) = connected(&[]).await;
    let server = async move {
        request(&mut stream).await;
    };
    let (error, ()) = tokio::join!(write(&client), server);
    assert_eq!(error.outcome(), Outcome::Unknown, "{error:?}");
}

#[tokio::test]
async fn after_goaway_only_calls_above_the_last_stream_were_not_applied() {
    for (last, outcome) in [(0, Outcome::NotApplied), (1, Outcome::Unknown)] {
        let (mut stream, client) = connected(&[]).await;
        let server = async move {
            assert_eq!(request(&mut stream).await, 1);
            let last: u32 = last;
            let payload = [last.to_be_bytes(), ENHANCE_YOUR_CALM.to_be_bytes()].concat();
            send(&mut stream, GOAWAY, 0, &payload).await;
        };
        let (error, ()) = tokio::join!(write(&client), server);
        assert_eq!(error.outcome(), outcome, "after {last}: {error:?}");
    }
}

#[tokio::test]
async fn a_call_that_is_still_queued_at_its_timeout_was_not_applied() {
    // The server allows one stream. The second call therefore waits in the HTTP/2 connection. The third one stays in
    // the queue of tonic's `Channel`, so it is certainly not sent.
    let mut settings = STREAMS_MAX.to_be_bytes().to_vec();
    settings.extend(1_u32.to_be_bytes());
    let (mut stream, client) = connected(&settings).await;
    let call = CallOptions::default();
    let brief = CallOptions {
        timeout: Some(Duration::from_millis(50)),
        ..call
    };
    let test = async {
        request(&mut stream).await;
        let second = client.get("b", &call);
        let third = async {
            loop {
                let error = client.get("c", &brief).await.unwrap_err();
                if matches!(error, ClientError::Unreachable { .. }) {
                    return error;
                }
            }
        };
        tokio::select! {
            biased;
            second = second => panic!("the server has not responded: {second:?}"),
            error = third => error,
        }
    };
    let error = tokio::select! {
        biased;
        first = client.get("a", &call) => panic!("the server has not responded: {first:?}"),
        error = test => error,
    };
    assert_eq!(error.outcome(), Outcome::NotApplied);
}
