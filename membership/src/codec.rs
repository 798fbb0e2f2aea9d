//! Encodes and decodes the contents of gossip datagrams for the SWIM library foca: headers, updates about members, and
//! node records (a node's description of itself). Checks all received values.
//!
//! The encoding is bincode with variable-length integers and a length limit. Decoding never panics: bincode checks all
//! lengths, and this module checks the decoded values. If the sender's identity is invalid, the whole datagram is
//! rejected. If an update about a member is invalid, the codec replaces it with an update that says that the sender is
//! alive. That update has no effect, because foca has just marked the sender as alive. The rest of the datagram thus
//! remains usable, for example if one member uses an unsupported protocol version.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::{Buf, BufMut};
use foca::{
    BroadcastHandler, Codec, Header, Incarnation, Invalidates, Member, Message, ProbeNumber, State,
};

use crate::{
    counters::Counters,
    envelope::Rejection,
    identity::{BUMP_AHEAD_MILLIS_MAX, NodeId, NodeIdentity},
    record::{BorrowedRecord, NodeRecord},
    records::{MergeOutcome, RecordTable},
};

/// Maximum size of one decoded value in bytes.
const DECODED_BYTES_MAX: usize = 4096;
const WIRE: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<DECODED_BYTES_MAX>,
> = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();

/// State that the codec and the broadcast handler share with the agent. The agent cannot read their fields, because
/// foca owns the codec and the handler and offers no access to them.
#[derive(Debug)]
pub(crate) struct WireContext {
    pub(crate) counters: Arc<Counters>,
    protocol: (u8, u8),
    wall_millis: AtomicU64,
    monotonic_micros: AtomicU64,
    /// This node's SWIM incarnation number in the last datagram that foca encoded. It rises when the node refutes a
    /// suspicion, which is how the agent detects refutations.
    incarnation: AtomicU64,
    /// Locked for one table operation at a time, by the thread that runs the agent.
    records: Mutex<RecordTable>,
}

impl WireContext {
    pub(crate) fn new(counters: Arc<Counters>, own: &NodeIdentity, records: RecordTable) -> Self {
        Self {
            counters,
            protocol: (own.protocol_min, own.protocol_max),
            wall_millis: AtomicU64::new(0),
            monotonic_micros: AtomicU64::new(0),
            incarnation: AtomicU64::new(0),
            records: Mutex::new(records),
        }
    }

    pub(crate) fn set_time(&self, monotonic: Duration, wall_millis: u64) {
        let micros = u64::try_from(monotonic.as_micros()).unwrap_or(u64::MAX);
        self.monotonic_micros.store(micros, Relaxed);
        self.wall_millis.store(wall_millis, Relaxed);
    }

    fn monotonic(&self) -> Duration {
        Duration::from_micros(self.monotonic_micros.load(Relaxed))
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        Incarnation::try_from(self.incarnation.load(Relaxed)).unwrap_or(Incarnation::MAX)
    }

    /// A new identity starts at incarnation 0.
    pub(crate) fn restart_incarnation(&self) {
        self.incarnation.store(0, Relaxed);
    }

    pub(crate) fn records(&self) -> MutexGuard<'_, RecordTable> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an identity may enter the member table.
    pub(crate) fn check_identity(&self, identity: &NodeIdentity) -> Result<(), Rejection> {
        if !identity.supports(self.protocol.0, self.protocol.1) {
            Err(Rejection::Protocol)
        } else if !identity.is_reachable() || *identity != identity.canonical() {
            Err(Rejection::Junk)
        } else {
            self.check_bump(identity.bump)
        }
    }

    pub(crate) fn check_bump(&self, bump: u64) -> Result<(), Rejection> {
        let latest = self
            .wall_millis
            .load(Relaxed)
            .saturating_add(BUMP_AHEAD_MILLIS_MAX);
        if bump > latest {
            Err(Rejection::FutureBump)
        } else {
            Ok(())
        }
    }

    /// Stores a received node record if it is valid and newer than the known record of that node. Returns whether it
    /// was stored.
    pub(crate) fn merge_record(&self, record: &BorrowedRecord<'_>) -> bool {
        if record.validate().is_err() {
            self.counters.records_rejected.add(1);
            return false;
        }
        if self.check_bump(record.bump).is_err() {
            self.counters.rejected_bump.add(1);
            return false;
        }
        match self.records().merge(record) {
            MergeOutcome::Newer => true,
            MergeOutcome::Known => false,
            MergeOutcome::Full => {
                self.counters.records_rejected.add(1);
                false
            }
        }
    }
}

/// The header of a payload, if the identity of its sender is valid.
pub(crate) fn check_sender(
    context: &WireContext,
    mut payload: &[u8],
) -> Result<Header<NodeIdentity>, Rejection> {
    let header: Header<NodeIdentity> = decode(&mut payload).map_err(|_| Rejection::Junk)?;
    context.check_identity(&header.src)?;
    Ok(header)
}

/// Encodes a node's description of itself for a custom broadcast: data that foca appends to gossip datagrams.
pub(crate) fn encode_record(record: &NodeRecord) -> Vec<u8> {
    bincode::serde::encode_to_vec(record, WIRE).expect("a vector takes any plain value")
}

/// The codec that foca uses.
#[derive(Debug)]
pub(crate) struct WireCodec {
    context: Arc<WireContext>,
    /// The sender of the datagram that is being decoded.
    sender: Option<(NodeIdentity, Incarnation)>,
    probe: Option<Probe>,
}

/// The last probe that this node sent. foca sends one at a time.
#[derive(Debug)]
struct Probe {
    target: NodeIdentity,
    number: ProbeNumber,
    sent: Duration,
    is_answered: bool,
    /// Other members were asked to probe the target, because it did not answer in time.
    is_indirect: bool,
}

impl WireCodec {
    pub(crate) const fn new(context: Arc<WireContext>) -> Self {
        Self {
            context,
            sender: None,
            probe: None,
        }
    }

    /// Tracks probes by the messages that this node sends. A request for an indirect probe means that the direct probe
    /// was not answered. The node sends this request to several members, but counts only one unanswered probe. When a
    /// new probe starts and the previous probe still has no answer, the previous probe counts as failed.
    fn note_sent(&mut self, header: &Header<NodeIdentity>) {
        match &header.message {
            Message::Ping(number) => {
                let probe = Probe {
                    target: header.dst,
                    number: *number,
                    sent: self.context.monotonic(),
                    is_answered: false,
                    is_indirect: false,
                };
                if let Some(ended) = self.probe.replace(probe)
                    && !ended.is_answered
                {
                    let counters = &self.context.counters;
                    // Without an indirect probe, the missing answer has not been counted yet. This happens if there was
                    // no other member to ask.
                    if !ended.is_indirect {
                        counters.probes_unanswered.add(1);
                    }
                    counters.probes_failed.add(1);
                }
            }
            Message::PingReq {
                target,
                probe_number,
            } => {
                if let Some(probe) = self.probe_of(target, *probe_number)
                    && !std::mem::replace(&mut probe.is_indirect, true)
                {
                    self.context.counters.probes_unanswered.add(1);
                }
            }
            Message::Ack(_)
            | Message::IndirectPing { .. }
            | Message::IndirectAck { .. }
            | Message::ForwardedAck { .. }
            | Message::Announce
            | Message::Feed
            | Message::Gossip
            | Message::Broadcast
            | Message::TurnUndead => {}
        }
    }

    fn note_received(&mut self, header: &Header<NodeIdentity>) {
        let now = self.context.monotonic();
        let (target, number, is_direct) = match &header.message {
            Message::Ack(number) => (&header.src, *number, true),
            Message::ForwardedAck {
                origin,
                probe_number,
            } => (origin, *probe_number, false),
            Message::Ping(_)
            | Message::PingReq { .. }
            | Message::IndirectPing { .. }
            | Message::IndirectAck { .. }
            | Message::Announce
            | Message::Feed
            | Message::Gossip
            | Message::Broadcast
            | Message::TurnUndead => return,
        };
        if let Some(probe) = self.probe_of(target, number)
            && !std::mem::replace(&mut probe.is_answered, true)
            && is_direct
        {
            let taken = now.saturating_sub(probe.sent);
            self.context.counters.probe_times.observe(taken);
        }
    }

    /// The last probe, if target and number match.
    fn probe_of(&mut self, target: &NodeIdentity, number: ProbeNumber) -> Option<&mut Probe> {
        self.probe
            .as_mut()
            .filter(|probe| probe.target.addr == target.addr && probe.number == number)
    }
}

/// Why a value cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CodecError {
    #[error("the value cannot be encoded")]
    Encode(#[from] bincode::error::EncodeError),
    #[error("the value cannot be decoded")]
    Decode(#[from] bincode::error::DecodeError),
    #[error("a member was decoded without a sender")]
    NoSender,
}

impl Codec<NodeIdentity> for WireCodec {
    type Error = CodecError;

    fn encode_header(
        &mut self,
        header: &Header<NodeIdentity>,
        buf: impl BufMut,
    ) -> Result<(), CodecError> {
        self.context
            .incarnation
            .store(u64::from(header.src_incarnation), Relaxed);
        self.note_sent(header);
        encode(header, buf)
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<NodeIdentity>, CodecError> {
        let header: Header<NodeIdentity> = decode(buf)?;
        self.sender = Some((header.src, header.src_incarnation));
        self.note_received(&header);
        Ok(header)
    }

    fn encode_member(
        &mut self,
        member: &Member<NodeIdentity>,
        buf: impl BufMut,
    ) -> Result<(), CodecError> {
        encode(member, buf)
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<Member<NodeIdentity>, CodecError> {
        let member: Member<NodeIdentity> = decode(buf)?;
        if self.context.check_identity(member.id()).is_ok() {
            return Ok(member);
        }
        self.context.counters.members_rejected.add(1);
        let (sender, incarnation) = self.sender.ok_or(CodecError::NoSender)?;
        Ok(Member::new(sender, incarnation, State::Alive))
    }
}

/// Handles foca's custom broadcasts. Each contains one node record.
#[derive(Debug)]
pub(crate) struct RecordBroadcasts {
    context: Arc<WireContext>,
}

impl RecordBroadcasts {
    pub(crate) const fn new(context: Arc<WireContext>) -> Self {
        Self { context }
    }
}

/// Identifies the record in a pending broadcast.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RecordKey {
    node_id: NodeId,
    version: (u64, u64),
}

impl Invalidates for RecordKey {
    fn invalidates(&self, other: &Self) -> bool {
        self.node_id == other.node_id && self.version >= other.version
    }
}

impl BroadcastHandler<NodeIdentity> for RecordBroadcasts {
    type Key = RecordKey;
    type Error = CodecError;

    /// Skips invalid records without an error, because foca would drop the rest of the datagram after an error.
    fn receive_item(
        &mut self,
        bytes: &[u8],
        sender: Option<&NodeIdentity>,
    ) -> Result<Option<RecordKey>, CodecError> {
        let decoded = bincode::serde::borrow_decode_from_slice(bytes, WIRE);
        let Ok((record, _)) = decoded else {
            self.context.counters.records_rejected.add(1);
            return Ok(None);
        };
        let record: BorrowedRecord<'_> = record;
        let version = (record.bump, record.sequence);
        let key = RecordKey {
            node_id: record.node_id,
            version,
        };
        let is_own = sender.is_none();
        Ok((is_own || self.context.merge_record(&record)).then_some(key))
    }
}

fn encode(value: impl serde::Serialize, buf: impl BufMut) -> Result<(), CodecError> {
    bincode::serde::encode_into_std_write(value, &mut buf.writer(), WIRE)?;
    Ok(())
}

fn decode<T: serde::de::DeserializeOwned>(mut buf: impl Buf) -> Result<T, CodecError> {
    let (value, length) = bincode::serde::decode_from_slice(buf.chunk(), WIRE)?;
    buf.advance(length);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        identity::BootId,
        record::{ATTACHMENT_BYTES_MAX, ZONE_BYTES_MAX},
    };

    fn identity(addr: &str) -> NodeIdentity {
        NodeIdentity {
            addr: addr.parse().unwrap(),
            node_id: NodeId(u64::MAX),
            bump: 1_900_000_000_000,
            renews: 200,
            boot_id: BootId(u64::MAX),
            peer_port: 65_535,
            protocol_min: 1,
            protocol_max: 1,
        }
    }

    fn own_record() -> NodeRecord {
        NodeRecord::of_name("own")
    }

    fn context() -> Arc<WireContext> {
        let (counters, own) = (Arc::default(), identity("10.0.0.1:1"));
        let records = RecordTable::new(own_record());
        let context = WireContext::new(counters, &own, records);
        context.set_time(Duration::ZERO, own.bump);
        Arc::new(context)
    }

    #[test]
    fn identities_are_small_on_the_wire() {
        for (addr, bytes_max) in [("10.1.2.3:65535", 45), ("[2001:db8::1]:65535", 60)] {
            let mut bytes = Vec::new();
            encode(identity(addr), &mut bytes).unwrap();
            assert!(bytes.len() <= bytes_max, "{addr}: {} bytes", bytes.len());
            assert_eq!(
                decode::<NodeIdentity>(bytes.as_slice()).unwrap(),
                identity(addr)
            );
        }
    }

    #[test]
    fn invalid_identities_are_rejected() {
        let (context, good) = (context(), identity("10.1.2.3:7946"));
        assert_eq!(context.check_identity(&good), Ok(()));
        let check = |identity| context.check_identity(&identity);
        assert_eq!(
            check(NodeIdentity {
                protocol_min: 2,
                protocol_max: 3,
                ..good
            }),
            Err(Rejection::Protocol)
        );
        assert_eq!(
            check(NodeIdentity {
                protocol_min: 1,
                protocol_max: 0,
                ..good
            }),
            Err(Rejection::Protocol)
        );
        let bump = good.bump + BUMP_AHEAD_MILLIS_MAX;
        assert_eq!(check(NodeIdentity { bump, ..good }), Ok(()));
        assert_eq!(
            check(NodeIdentity {
                bump: bump + 1,
                ..good
            }),
            Err(Rejection::FutureBump)
        );
        for addr in [
            "10.1.2.3:0",
            "0.0.0.0:1",
            "224.0.0.1:1",
            "[::ffff:10.1.2.3]:1",
        ] {
            assert_eq!(check(identity(addr)), Err(Rejection::Junk), "{addr}");
        }
    }

    #[test]
    fn an_invalid_member_is_replaced_by_its_sender() {
        let context = context();
        let mut codec = WireCodec::new(Arc::clone(&context));
        let (sender, stranger) = (identity("10.0.0.2:1"), identity("10.0.0.3:1"));
        let stranger = NodeIdentity {
            protocol_min: 9,
            protocol_max: 9,
            ..stranger
        };
        let mut bytes = Vec::new();
        let header = Header {
            src: sender,
            src_incarnation: 4,
            dst: sender,
            message: Message::Gossip,
        };
        codec.encode_header(&header, &mut bytes).unwrap();
        codec
            .encode_member(&Member::new(stranger, 1, State::Down), &mut bytes)
            .unwrap();
        let mut bytes = bytes.as_slice();
        assert_eq!(codec.decode_header(&mut bytes).unwrap(), header);
        let member = codec.decode_member(&mut bytes).unwrap();
        assert_eq!(member, Member::new(sender, 4, State::Alive));
        assert_eq!(context.counters.members_rejected.get(), 1);
    }

    #[test]
    fn probes_are_timed_and_those_without_an_answer_counted() {
        let context = context();
        let mut codec = WireCodec::new(Arc::clone(&context));
        let (own, peer, other) = (
            identity("10.0.0.1:1"),
            identity("10.0.0.2:1"),
            identity("10.0.0.3:1"),
        );
        let mut pass = |millis, src, dst, message| {
            context.set_time(Duration::from_millis(millis), own.bump);
            let header = Header {
                src,
                src_incarnation: 0,
                dst,
                message,
            };
            let mut bytes = Vec::new();
            codec.encode_header(&header, &mut bytes).unwrap();
            if src != own {
                // Only messages from other nodes are decoded, because this node does not receive its own.
                codec.decode_header(bytes.as_slice()).unwrap();
            }
        };
        let ask = |probe_number| Message::PingReq {
            target: peer,
            probe_number,
        };
        pass(0, own, peer, Message::Ping(1));
        pass(3, peer, own, Message::Ack(1));
        // A repeated acknowledgement does not count.
        pass(4, peer, own, Message::Ack(1));
        pass(10, own, peer, Message::Ping(2));
        pass(11, peer, own, Message::Ack(1));
        pass(12, own, other, ask(2));
        pass(12, own, identity("10.0.0.4:1"), ask(2));
        pass(
            13,
            other,
            own,
            Message::ForwardedAck {
                origin: peer,
                probe_number: 2,
            },
        );
        // No answer, and no other member to ask.
        pass(20, own, peer, Message::Ping(3));
        pass(30, own, peer, Message::Ping(4));
        let counters = context.counters.snapshot();
        assert_eq!((counters.probes_unanswered, counters.probes_failed), (2, 1));
        let times = counters.probe_times;
        assert_eq!(
            (times.counts.iter().sum::<u64>(), times.sum_micros),
            (1, 3000)
        );
        assert_eq!(times.counts[5], 1, "within 5 ms, not within 2.5 ms");
    }

    #[test]
    fn records_over_their_limits_are_counted_and_skipped() {
        let context = context();
        let mut handler = RecordBroadcasts::new(Arc::clone(&context));
        let sender = identity("10.0.0.2:1");
        let mut receive =
            |record: &NodeRecord| handler.receive_item(&encode_record(record), Some(&sender));
        let good = NodeRecord {
            name: "x".to_owned(),
            node_id: NodeId::of_name("x"),
            zone: "z".repeat(ZONE_BYTES_MAX),
            ..own_record()
        };
        assert!(receive(&good).unwrap().is_some());
        assert!(receive(&good).unwrap().is_none(), "known");
        let newer = NodeRecord {
            sequence: 2,
            ..good.clone()
        };
        let oversized = vec![0; ATTACHMENT_BYTES_MAX + 1];
        let bad = NodeRecord {
            attachment: oversized,
            ..newer.clone()
        };
        assert!(receive(&bad).unwrap().is_none());
        let future = NodeRecord {
            bump: u64::MAX,
            ..newer.clone()
        };
        assert!(receive(&future).unwrap().is_none());
        assert!(receive(&newer).unwrap().is_some());
        assert!(
            handler
                .receive_item(b"\xff\xff\xff", Some(&sender))
                .unwrap()
                .is_none()
        );
        assert_eq!(context.counters.records_rejected.get(), 2);
        assert_eq!(context.counters.rejected_bump.get(), 1);
    }
}
