//! The answers to a batch of reads. The most common answer, a full owner's version, takes 16 bytes.

use shard_cache_proto::peer;

use super::{Malformed, decode_reply, encode_reply};
use crate::{
    operation::{OperationReply, ReadReply, RecordReply},
    quorum::OwnerSet,
    ring::slot::Vote,
    version::{Stamp, Version},
};

pub(super) fn encode(replies: Vec<ReadReply>) -> peer::ReadReplies {
    let mut message = peer::ReadReplies {
        versions: Vec::with_capacity(2 * replies.len()),
        ..Default::default()
    };
    let mut named = Vec::new();
    for (index, reply) in (0..).zip(replies) {
        match reply {
            ReadReply::Holds {
                held: RecordReply::Version(version),
                vote,
            } if vote
                == (Vote {
                    readers: vote.readers,
                    ..Vote::FULL
                }) =>
            {
                if !vote.readers.is_empty() {
                    named.resize(message.versions.len() / 2, 0);
                    named.push(vote.readers.bits());
                }
                message
                    .versions
                    .extend([version.stamp.raw(), version.writer]);
            }
            other => (message.others).push(encode_reply(index, OperationReply::Read(other))),
        }
    }
    message.readers = named.into();
    message
}

pub(super) fn decode(message: peer::ReadReplies) -> Result<Vec<ReadReply>, Malformed> {
    let (versions, _) = message.versions.as_chunks();
    let count = versions.len() + message.others.len();
    let (mut versions, mut others) = (versions.iter(), message.others.into_iter());
    let mut named = message.readers.iter().copied().map(OwnerSet::from_bits);
    let mut replies = Vec::with_capacity(count);
    for index in 0..count as u64 {
        let is_other = (others.as_slice().first()).is_some_and(|it| it.token == index);
        if is_other && let Some(other) = others.next() {
            replies.push(decode_reply(other)?.1.into_read());
        } else {
            let [stamp, writer] = *versions.next().ok_or(Malformed::ReadReplies)?;
            replies.push(ReadReply::Holds {
                held: RecordReply::Version(Version::new(Stamp::from_raw(stamp), writer)),
                vote: Vote {
                    readers: named.next().unwrap_or_default(),
                    ..Vote::FULL
                },
            });
        }
    }
    Ok(replies)
}
