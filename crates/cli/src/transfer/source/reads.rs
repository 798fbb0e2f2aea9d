//! Reads keys of a source in pipelines. Follows the redirections of a cluster, and repeats reads after a failure.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use super::{
    Server,
    setback::{Setback, is_transient},
};
use crate::{
    clock::Clock as _,
    exit::Failure,
    rdb::{self, Settings},
    transfer::{
        importer::Keys,
        link::{Reply, address, command, host_of},
        writes::{Body, Found, WHOLE_BYTES_MAX, body_of},
    },
};

/// The server gets requests for about this many bytes at a time, because it buffers its replies.
const REQUESTED_BYTES: usize = 4 << 20;
const REQUESTED_KEYS_MAX: usize = 1000;
/// A larger payload is decoded, because its value may be compressed and exceed [`WHOLE_BYTES_MAX`].
const FORWARDED_BYTES_MAX: usize = WHOLE_BYTES_MAX / 16;
/// A read that is redirected more often counts as a failure of the source.
const REDIRECTIONS_MAX: u8 = 5;
const SKEW_SECONDS_MAX: u64 = 1;

/// What to read of a key.
#[derive(Clone, Copy)]
pub(in crate::transfer) enum Query {
    /// DUMP and the expiry. They are no transaction, because a server without free memory refuses those.
    Value,
    /// PTTL.
    Expiry,
    /// XINFO GROUPS and XINFO STREAM.
    Stream,
}

impl Query {
    const fn commands(self, has_absolute_times: bool) -> &'static [&'static [&'static [u8]]] {
        match self {
            Self::Value if has_absolute_times => &[&[b"DUMP"], &[b"PEXPIRETIME"]],
            Self::Value => &[&[b"DUMP"], &[b"PTTL"]],
            Self::Expiry => &[&[b"PTTL"]],
            Self::Stream => &[&[b"XINFO", b"GROUPS"], &[b"XINFO", b"STREAM"]],
        }
    }
}

struct Read {
    query: Query,
    database: u64,
    key: Bytes,
    /// The server that a redirection has named.
    redirected_to: Option<String>,
    redirections: u8,
}

/// The replies to a [`Query`].
pub(in crate::transfer) struct Answer {
    pub(in crate::transfer) database: u64,
    pub(in crate::transfer) key: Bytes,
    pub(in crate::transfer) replies: Vec<Reply>,
}

#[derive(Default)]
pub(super) struct Reads {
    waiting: VecDeque<Read>,
    /// The reads whose replies are on their way from `address`, and the system time at which they were sent.
    sent: VecDeque<Read>,
    address: String,
    sent_at_millis: i64,
    /// The size of the largest recent reply. `None` before the first one.
    recent_bytes: Option<usize>,
    /// Whether expiries are read with PEXPIRETIME, which is exact. Otherwise they are as early as the read is slow.
    has_absolute_times: bool,
}

impl Reads {
    /// Call this after the connections were closed.
    pub(super) fn resend(&mut self) {
        self.waiting.append(&mut self.sent);
        self.waiting
            .iter_mut()
            .for_each(|it| (it.redirected_to, it.redirections) = (None, 0));
    }
}

impl Server {
    /// Chooses PEXPIRETIME if the source has it, unless its clock is known to differ from this machine's.
    pub(super) async fn choose_expiry_command(&mut self) -> Result<(), Setback> {
        let probes = [command(&["PEXPIRETIME", ""]), command(&["TIME"])];
        let replies = self
            .call(&self.topology.shards[0].address.clone(), &probes)
            .await?;
        let seconds = replies[1]
            .items()
            .first()
            .and_then(|it| it.string().parse::<u64>().ok());
        let is_skewed = seconds
            .is_some_and(|it| it.abs_diff(self.clock.system_millis() / 1000) > SKEW_SECONDS_MAX);
        self.reads.has_absolute_times =
            !is_skewed && !replies[0].error().is_some_and(|it| it.contains("command"));
        Ok(())
    }

    /// Queues reads. Take all their answers before any other use of the server.
    pub(in crate::transfer) fn request(
        &mut self,
        query: Query,
        database: u64,
        mut keys: Vec<Bytes>,
    ) {
        if self.topology.shards.len() > 1 {
            keys.sort_by_cached_key(|it| self.topology.owner(it));
        }
        let read = |key| Read {
            query,
            database,
            key,
            redirected_to: None,
            redirections: 0,
        };
        self.reads.waiting.extend(keys.into_iter().map(read));
    }

    /// The answer to one of the queued reads. `None` after the last one.
    pub(in crate::transfer) async fn next_answer(&mut self) -> Result<Option<Answer>, Failure> {
        self.retry(async |server| {
            while !server.reads.sent.is_empty() || server.send_reads().await? {
                if let Some(answer) = server.receive_answer().await? {
                    return Ok(Some(answer));
                }
            }
            Ok(None)
        })
        .await
    }

    /// Like [`Self::next_answer`], for [`Query::Value`].
    pub(super) async fn next_value(&mut self) -> Result<Option<Found>, Failure> {
        let Some(Answer {
            database,
            key,
            replies,
        }) = self.next_answer().await?
        else {
            return Ok(None);
        };
        if self.is_withholding() {
            while self.next_answer().await?.is_some() {}
            return Ok(None);
        }
        let base_millis = if self.reads.has_absolute_times {
            0
        } else {
            self.reads.sent_at_millis
        };
        let (expires_at, body) = match &replies[..] {
            [Reply::Null, _] | [_, Reply::Integer(-2)] => (None, Ok(Body::Absent)),
            [Reply::Text(payload), Reply::Integer(millis)] => (
                (*millis >= 0).then(|| base_millis.saturating_add(*millis)),
                body_of_payload(payload),
            ),
            _ => (
                None,
                Err(replies
                    .iter()
                    .find_map(Reply::error)
                    .unwrap_or("the reply to DUMP is malformed")
                    .to_owned()),
            ),
        };
        Ok(Some(Found {
            database,
            key,
            expires_at,
            body,
        }))
    }

    /// Whether values are discarded, because the source may have lost data.
    pub(in crate::transfer) const fn is_withholding(&self) -> bool {
        self.withholds_values && self.doubt.is_some()
    }

    /// The answers to the queued reads of [`Query::Value`].
    pub(in crate::transfer) fn values(&mut self) -> Keys<'_> {
        stream::try_unfold(self, async |server| {
            Ok(server.next_value().await?.map(|it| (it, server)))
        })
        .fuse()
        .boxed_local()
    }

    /// Sends the next reads that have the same server and database. Returns `false` if none waits.
    async fn send_reads(&mut self) -> Result<bool, Setback> {
        let (reads, topology) = (&mut self.reads, &self.topology);
        let is_at = |read: &Read, address: &str| {
            read.redirected_to
                .as_deref()
                .unwrap_or_else(|| topology.owner(&read.key))
                == address
        };
        let Some(first) = reads.waiting.front() else {
            return Ok(false);
        };
        let (database, address) = (
            first.database,
            first
                .redirected_to
                .clone()
                .unwrap_or_else(|| topology.owner(&first.key).to_owned()),
        );
        let (recent_bytes, mut commands) =
            (reads.recent_bytes.unwrap_or(REQUESTED_BYTES), Vec::new());
        while reads.sent.len()
            < (REQUESTED_BYTES / recent_bytes.max(1)).clamp(1, REQUESTED_KEYS_MAX)
            && reads
                .waiting
                .front()
                .is_some_and(|it| it.database == database && is_at(it, &address))
            && let Some(read) = reads.waiting.pop_front()
        {
            for words in read.query.commands(reads.has_absolute_times) {
                commands.extend(read.redirected_to.as_ref().map(|_| command(&["ASKING"])));
                commands.push(command(&[words, &[&read.key[..]][..]].concat()));
            }
            reads.sent.push_back(read);
        }
        (reads.recent_bytes, reads.address) = (Some(recent_bytes / 2), address.clone());
        reads.sent_at_millis = self.clock.system_millis().cast_signed();
        let select = self.select(database);
        self.send(&address, &[select.as_slice(), &commands].concat().concat())
            .await?;
        if select.is_some()
            && let Reply::Error(error) = self.receive(&address).await?
        {
            return Err(Setback::of_error(
                &address,
                &format!("database {database}"),
                &error,
            ));
        }
        Ok(true)
    }

    /// Receives the replies to the first sent read. Returns `None` if it was redirected.
    async fn receive_answer(&mut self) -> Result<Option<Answer>, Setback> {
        let (from, read) = (self.reads.address.clone(), &self.reads.sent[0]);
        let (commands, is_redirected, mut replies) = (
            read.query.commands(self.reads.has_absolute_times),
            read.redirected_to.is_some(),
            Vec::new(),
        );
        for _ in commands {
            if is_redirected {
                self.receive(&from).await?;
            }
            replies.push(self.receive(&from).await?);
        }
        let bytes = replies[0].text().map_or(0, Bytes::len);
        self.reads.recent_bytes = self.reads.recent_bytes.max(Some(bytes));
        let mut redirected_to = None;
        for (words, error) in commands
            .iter()
            .zip(&replies)
            .filter_map(|(words, it)| Some((words, it.error()?)))
        {
            match Vec::from_iter(error.split(' '))[..] {
                ["MOVED" | "ASK", _, to] if self.reads.sent[0].redirections < REDIRECTIONS_MAX => {
                    let (host, port) = to.rsplit_once(':').unwrap_or_default();
                    redirected_to = Some(address(
                        if host.is_empty() {
                            host_of(&from)
                        } else {
                            host
                        },
                        port,
                    ));
                }
                ["MOVED" | "ASK", ..] => {
                    return Err(Setback::Transient(format!("{from}: {error}")));
                }
                _ if is_transient(error) || error.contains("command") => {
                    return Err(Setback::of_error(
                        &from,
                        &String::from_utf8_lossy(words[0]),
                        error,
                    ));
                }
                _ => {}
            }
        }
        let Some(read) = self.reads.sent.pop_front() else {
            return Ok(None);
        };
        if redirected_to.is_none() {
            return Ok(Some(Answer {
                database: read.database,
                key: read.key,
                replies,
            }));
        }
        self.disturbances += 1;
        self.reads.waiting.push_back(Read {
            redirected_to,
            redirections: read.redirections + 1,
            ..read
        });
        Ok(None)
    }
}

fn body_of_payload(payload: &Bytes) -> Result<Body, String> {
    // The verification needs the expiries of fields.
    if rdb::has_collection(payload)
        && !rdb::has_field_expiries(payload)
        && payload.len() <= FORWARDED_BYTES_MAX
    {
        return Ok(Body::Payload(payload.clone()));
    }
    body_of(rdb::restore(payload, Settings::VERBATIM).map_err(|error| error.to_string())?)
}
