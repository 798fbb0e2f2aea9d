//! Subscribers of one Redis channel that count the messages they receive.
//!
//! All messages are equal, so a subscriber compares the received bytes with the expected ones instead of parsing them.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::timeout,
};

use crate::{rows::VALUE_BYTES, systems::RESPONSE_TIMEOUT};

/// Number of subscriber connections to all nodes together.
const SUBSCRIBERS: usize = 50;
const CHANNEL: &str = "channel";
/// Size of a subscriber's read buffer, in bytes.
const READ_BYTES: usize = 64 << 10;
/// Time after the last PUBLISH within which all messages must arrive.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

static MESSAGE: LazyLock<String> = LazyLock::new(|| "x".repeat(VALUE_BYTES as usize));
/// One message as a subscriber receives it.
static FRAME: LazyLock<String> = LazyLock::new(|| array(&["message", CHANNEL, &MESSAGE]));
/// Enough consecutive frames to compare a full read buffer that begins anywhere in the first frame.
static FRAMES: LazyLock<String> = LazyLock::new(|| FRAME.repeat(READ_BYTES / FRAME.len() + 2));

/// The command that publishes the message that the subscribers expect.
pub(crate) fn publish_command() -> [&'static str; 3] {
    ["publish", CHANNEL, &MESSAGE]
}

/// Subscribers that run as tasks of the current runtime. Dropping them closes their connections.
pub(crate) struct Subscribers {
    /// Each task returns the time at which its last message arrived.
    tasks: JoinSet<Result<Instant>>,
    /// Number of messages that each subscriber must receive.
    published: u64,
    /// Number of messages that all subscribers together have received.
    delivered: Arc<AtomicU64>,
}

impl Subscribers {
    /// Spreads the subscribers evenly over the endpoints, and waits until all subscriptions are confirmed. Each
    /// subscriber expects `published` messages.
    pub(crate) async fn start(endpoints: &[String], published: u64) -> Result<Self> {
        let mut tasks = JoinSet::new();
        let delivered = Arc::new(AtomicU64::new(0));
        for endpoint in endpoints.iter().cycle().take(SUBSCRIBERS) {
            let stream = timeout(RESPONSE_TIMEOUT, subscribe(endpoint))
                .await
                .with_context(|| format!("no reply to SUBSCRIBE within {RESPONSE_TIMEOUT:?}"))?
                .context("cannot subscribe")?;
            let delivered = Arc::clone(&delivered);
            tasks.spawn(async move { receive(stream, published, &delivered).await });
        }
        Ok(Self {
            tasks,
            published,
            delivered,
        })
    }

    /// Waits until every subscriber has every message, and returns the time at which the last message arrived.
    pub(crate) async fn last_arrival(mut self) -> Result<Instant> {
        let expected = self.published * self.tasks.len() as u64;
        let all = async {
            let mut last = None;
            while let Some(arrival) = self.tasks.join_next().await {
                last = last.max(Some(arrival??));
            }
            last.context("no subscriber")
        };
        timeout(DELIVERY_TIMEOUT, all).await.with_context(|| {
            let delivered = self.delivered.load(Ordering::Relaxed);
            format!("{delivered} of {expected} messages arrived within {DELIVERY_TIMEOUT:?} after the last PUBLISH")
        })?
    }
}

/// Encodes an array of bulk strings.
fn array(words: &[&str]) -> String {
    let header = format!("*{}\r\n", words.len());
    words.iter().fold(header, |text, word| {
        format!("{text}${}\r\n{word}\r\n", word.len())
    })
}

async fn subscribe(endpoint: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(endpoint).await?;
    let command = array(&["subscribe", CHANNEL]);
    stream.write_all(command.as_bytes()).await?;
    read_confirmation(&mut stream).await?;
    Ok(stream)
}

/// Reads the reply to SUBSCRIBE. Fails as soon as the reply differs from the confirmation of one subscription.
async fn read_confirmation(mut stream: impl AsyncRead + Unpin) -> Result<()> {
    let length = CHANNEL.len();
    let expected = format!("*3\r\n$9\r\nsubscribe\r\n${length}\r\n{CHANNEL}\r\n:1\r\n");
    let mut reply = Vec::with_capacity(256);
    while reply.len() < expected.len() {
        let read = stream.read_buf(&mut reply).await?;
        ensure!(read > 0, "the server closed the connection");
        ensure!(
            expected.as_bytes().starts_with(&reply),
            "unexpected reply: {}",
            reply.escape_ascii()
        );
    }
    Ok(())
}

/// Reads `published` messages, and adds them to `delivered` as they arrive. Returns the arrival time of the last one.
async fn receive(
    mut stream: impl AsyncRead + Unpin,
    published: u64,
    delivered: &AtomicU64,
) -> Result<Instant> {
    let mut buffer = vec![0; READ_BYTES];
    let mut received = 0;
    // Number of bytes of an incomplete frame that have arrived.
    let mut offset = 0;
    while received < published {
        let lost =
            || format!("a subscriber lost its connection after {received} of {published} messages");
        let read = stream.read(&mut buffer).await.with_context(lost)?;
        ensure!(read > 0, lost());
        let end = offset + read;
        ensure!(
            buffer[..read] == FRAMES.as_bytes()[offset..end],
            "a subscriber received unexpected data after {received} messages"
        );
        let complete = (end / FRAME.len()) as u64;
        offset = end % FRAME.len();
        received += complete;
        delivered.fetch_add(complete, Ordering::Relaxed);
    }
    ensure!(
        received == published && offset == 0,
        "a subscriber received more than the {published} published messages"
    );
    Ok(Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(count: usize) -> String {
        let message = "x".repeat(100);
        format!("*3\r\n$7\r\nmessage\r\n$7\r\nchannel\r\n$100\r\n{message}\r\n").repeat(count)
    }

    #[tokio::test]
    async fn messages_are_counted_wherever_a_read_ends() {
        let bytes = messages(1000).into_bytes();
        for split in 0..=2 * FRAME.len() {
            let (first, rest) = bytes.split_at(split);
            let delivered = AtomicU64::new(0);
            receive(first.chain(rest), 1000, &delivered).await.unwrap();
            assert_eq!(delivered.into_inner(), 1000, "{split}");
        }
    }

    #[tokio::test]
    async fn missing_surplus_and_altered_messages_are_errors() {
        for (bytes, reason) in [
            (messages(2), "after 2 of 3 messages"),
            (messages(3).trim_end().to_owned(), "after 2 of 3 messages"),
            (messages(4), "more than the 3"),
            (messages(3) + "*3", "more than the 3"),
            (messages(3).replace("x\r", "y\r"), "unexpected data"),
        ] {
            let result = receive(bytes.as_bytes(), 3, &AtomicU64::new(0)).await;
            let error = result.unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[tokio::test]
    async fn only_a_complete_confirmation_is_accepted() {
        let (first, rest) = b"*3\r\n$9\r\nsubscribe\r\n$7\r\nchannel\r\n:1\r\n".split_at(10);
        read_confirmation(first.chain(rest)).await.unwrap();
        assert!(read_confirmation(first).await.is_err());
        let rejected = read_confirmation(b"-ERR unknown\r\n".as_slice()).await;
        assert!(rejected.unwrap_err().to_string().contains("ERR unknown"));
    }

    #[tokio::test]
    async fn the_slowest_subscriber_ends_the_measurement_and_one_failure_invalidates_it() {
        let subscribers = |results: [Result<Instant>; 3]| Subscribers {
            tasks: results.into_iter().map(std::future::ready).collect(),
            published: 1,
            delivered: Arc::default(),
        };
        let early = Instant::now();
        let late = early + Duration::from_secs(1);
        let complete = subscribers([Ok(early), Ok(late), Ok(early)]);
        assert_eq!(complete.last_arrival().await.unwrap(), late);
        let incomplete = subscribers([Ok(early), Ok(late), Err(anyhow::anyhow!("lost"))]);
        assert!(incomplete.last_arrival().await.is_err());
    }
}
