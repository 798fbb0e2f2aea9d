//! Encodes and decodes batches of operations.
//!
//! Converting reads and writes to and from the generated protobuf types would cost more than the encoding itself. This
//! module therefore encodes and decodes their fields directly. The bytes are the same as those of the generated code.
//! The direct decoder expects the fields in the order of their numbers. A message with another order is first decoded
//! and re-encoded by the generated code, which sorts the fields.

use std::{sync::Arc, time::Duration};

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::{DecodeError, Message, encoding};
use shard_cache_membership::identity::NodeId;
use shard_cache_proto::peer;
use smallvec::SmallVec;

use super::{
    Malformed, budget_micros, decode_record, encode_record, expected, permits, proposals, receipts,
    updates,
};
use crate::{
    clock::Monotonic,
    key::{Key, Slot},
    operation::{BATCH_KEYS_MAX, KeyRead, Kind, Lease, Operation, Origin, Projection, Substitute},
    patch::Patch,
    receipts::{Receipt, ReceiptList},
    ring::SlotConfiguration,
    store::Base,
    store::{Holder, Record, Value},
    trace::TraceParent,
    version::{Stamp, Version},
};

/// Protobuf wire types. The first byte of a field has the wire type in its lowest three bits. Its higher bits hold the
/// field number from `proto/shardcache/peer/v1/peer.proto`.
const VARINT: u8 = 0;
const FIXED: u8 = 1;
const LENGTH: u8 = 2;
/// Field number of `Batch.operations`.
const BATCH_OPERATIONS: u8 = 4;
/// Field numbers of some kinds in `Operation`.
const WRITE: u8 = 6;
const LARGE_WRITE: u8 = 11;
const READS: u8 = 13;
const NOTE_QUERY: u8 = 14;
const BASED_WRITE: u8 = 15;
const TRANSACTION_PROPOSAL: u8 = 16;
const LOCK: u8 = 17;
const SEQUENCE: u8 = 18;
const PERMIT: u8 = 19;
/// The bits of `Batch.flags`.
const ACCEPTS_TREES: u8 = 1;
const KNOWS_READERS: u8 = 2;
const HAS_READERS: u8 = 4;
/// The tag of a field with a higher number has a second byte.
const SHORT_TAG_MAX: u8 = 15;
/// Values of `Write.rule`.
const PROPOSAL: u64 = peer::write::Rule::Proposal as u64;
const VALID: u64 = peer::write::Rule::Valid as u64;
const CHAINED: u64 = peer::write::Rule::Chained as u64;
/// An upper bound of the size of `Write.proposal` with the tags around it, in bytes.
const BASE_BYTES_MAX: usize = 48;
/// Typical size of a `KeyRead`, in bytes.
const KEY_READ_BYTES: usize = 48;
/// Typical size of a small operation, in bytes.
const OPERATION_BYTES: usize = 96;

/// A received batch of operations.
pub struct ReceivedBatch {
    /// The boot id that the sender expects this node to have.
    pub receiver: u64,
    /// The time of the sender's hybrid clock.
    pub clock: u64,
    /// The sender has no open write below this version.
    pub confirmed: Option<Version>,
    /// Whether the sender informs the readers that answers name. Release 1.0.0 does not.
    pub knows_readers: bool,
    /// Whether the sender has given a permit that still runs.
    pub has_readers: bool,
    /// The operations in the order of the batch. Each has a token, which the sender uses to match the answer to it.
    pub operations: Vec<(u64, Result<Operation, Malformed>)>,
}

/// Decodes a batch from a frame, which is one length-prefixed message on the connection to a peer.
pub fn read_batch(frame: &Bytes, now: Monotonic) -> Result<ReceivedBatch, DecodeError> {
    match read_fields(frame, now) {
        Ok(batch) => Ok(batch),
        // The direct decoder fails if another release has added or reordered fields, or if an operation is malformed.
        // Fall back to the generated code.
        Err(_) => Ok(decode_batch(peer::Batch::decode(frame.clone())?, now)),
    }
}

fn read_fields(frame: &Bytes, now: Monotonic) -> Result<ReceivedBatch, Malformed> {
    let mut fields = Fields { frame, rest: frame };
    let (_sender, receiver) = (fields.fixed(1)?, fields.fixed(2)?);
    let clock = fields.fixed(3)?;
    let mut operations = Vec::with_capacity(expected(frame, OPERATION_BYTES));
    while let Some(operation) = fields.message(BATCH_OPERATIONS)? {
        let operation = read_operation(operation, now)?;
        operations.push((operation.token, Ok(operation)));
    }
    let flags = fields.varint(5)? as u8;
    let confirmed = confirmation(fields.fixed(6)?, fields.fixed(7)?);
    fields.end()?;
    Ok(ReceivedBatch {
        confirmed,
        knows_readers: flags & KNOWS_READERS != 0,
        has_readers: flags & HAS_READERS != 0,
        receiver,
        clock,
        operations,
    })
}

/// Converts a batch from its generated protobuf type.
pub fn decode_batch(batch: peer::Batch, now: Monotonic) -> ReceivedBatch {
    let operations = batch.operations.into_iter().map(|operation| {
        let frame = &Bytes::from(operation.encode_to_vec());
        let fields = Fields { frame, rest: frame };
        (operation.token, read_operation(fields, now))
    });
    ReceivedBatch {
        receiver: batch.receiver,
        clock: batch.clock,
        confirmed: confirmation(batch.confirmed_stamp, batch.confirmed_writer),
        knows_readers: batch.flags as u8 & KNOWS_READERS != 0,
        has_readers: batch.flags as u8 & HAS_READERS != 0,
        operations: operations.collect(),
    }
}

/// Appends `flags` after the operations of an encoded batch.
pub fn put_flags(has_readers: bool, out: &mut BytesMut) {
    let flags = ACCEPTS_TREES | KNOWS_READERS | (HAS_READERS * u8::from(has_readers));
    out.put_slice(&[5 << 3 | VARINT, flags]);
}

/// Appends the fields that follow `flags`.
pub fn put_confirmation(confirmed: Version, out: &mut BytesMut) {
    out.put_u8(6 << 3 | FIXED);
    out.put_u64_le(confirmed.stamp.raw());
    out.put_u8(7 << 3 | FIXED);
    out.put_u64_le(confirmed.writer);
}

fn confirmation(stamp: u64, writer: u64) -> Option<Version> {
    (stamp > 0).then(|| Version::new(Stamp::from_raw(stamp), writer))
}

/// Appends an operation to an encoded batch.
pub fn put_operation(operation: Operation, now: Monotonic, out: &mut BytesMut) {
    let mut encoder = OperationEncoder::new(&operation, now, out);
    match operation.kind {
        Kind::Write {
            key,
            record,
            origin,
            substitute,
            receipts,
            base,
        } => {
            let (substitute, receipts) = (substitute.as_deref(), receipts.as_deref());
            encoder.put_write(&key, record, origin, substitute, receipts, base.as_deref());
        }
        Kind::Read {
            key,
            projection,
            is_explained,
            is_peek,
            avoids_transactions,
            accepts_local,
            ballot,
            wants_receipts,
            function,
            lease,
        } => {
            let mut end = read_options(projection, is_explained, ballot, lease.as_deref());
            let function = function.as_ref().map_or(&[][..], |function| function);
            end.length_unless_empty(8, function.len());
            let mut last = Head::<32>::new();
            last.varint(9, u64::from(is_peek));
            last.varint(10, lease.as_ref().map_or(0, |it| it.holder.millis.into()));
            last.varint(11, u64::from(avoids_transactions));
            last.varint(12, u64::from(wants_receipts));
            last.fixed(13, lease.as_ref().map_or(0, |it| it.holder.waiting_since));
            last.varint(14, u64::from(accepts_local));
            let kind = if lease.is_some_and(|it| it.locks) {
                LOCK
            } else {
                7
            };
            encoder.put_parts(kind, &key, &[end.bytes(), function, last.bytes()]);
        }
        Kind::Reads {
            reads,
            avoids_transactions,
            accepts_local,
        } => encoder.put_reads(&reads, avoids_transactions, accepts_local),
        Kind::Permit(message) => encoder.put_message(PERMIT, &permits::encode(*message)),
        Kind::Updates(updates) => encoder.put_message(8, &updates::encode(*updates, now)),
        Kind::UpdateResults(updated) => encoder.put_message(9, &updates::encode_results(*updated)),
        Kind::NoteQuery(query) => encoder.put_message(NOTE_QUERY, &receipts::encode_query(&query)),
        Kind::Transaction(proposal) => {
            encoder.put_message(TRANSACTION_PROPOSAL, &proposals::encode(&proposal));
        }
        Kind::Sequence(forwarded) => {
            encoder.put_message(SEQUENCE, &proposals::encode_forward(*forwarded));
        }
    }
}

/// Appends one operation. It holds back the fields that all operations share until the size of the rest is known.
struct OperationEncoder<'a> {
    /// The shared fields, up to the length of `trace`.
    head: Head<56>,
    trace: Vec<u8>,
    out: &'a mut BytesMut,
}

impl<'a> OperationEncoder<'a> {
    #[inline]
    fn new(operation: &Operation, now: Monotonic, out: &'a mut BytesMut) -> Self {
        let mut configuration = Head::<24>::new();
        configuration.fixed(1, operation.configuration.root);
        configuration.varint(2, operation.configuration.number.into());
        configuration.fixed(3, operation.configuration.owners);
        let trace = (operation.trace.as_ref()).map_or_else(Vec::new, |trace| trace.to_frame());
        let mut head = Head::<56>::new();
        head.fixed(1, operation.token);
        head.varint(2, operation.slot.0.into());
        head.length(3, configuration.bytes().len());
        head.append(&configuration);
        head.varint(4, budget_micros(operation.deadline, now));
        head.length_unless_empty(5, trace.len());
        Self { head, trace, out }
    }

    /// Appends the fields that all operations share, then the tag and length of the field `kind` (read, write and so on).
    fn begin(&mut self, kind: u8, kind_bytes: usize) {
        let Self { head, trace, out } = self;
        let mut of_kind = Head::<8>::new();
        of_kind.begin(kind, LENGTH);
        if kind > SHORT_TAG_MAX {
            of_kind.put(&[1]);
        }
        of_kind.number(kind_bytes as u64);
        let bytes = head.length + trace.len() + of_kind.length + kind_bytes;
        let mut of_operation = Head::<8>::new();
        of_operation.length(BATCH_OPERATIONS, bytes);
        out.reserve(of_operation.bytes().len() + bytes);
        of_operation.write(out);
        head.write(out);
        put_unless_empty(trace, out);
        of_kind.write(out);
    }

    /// Appends an operation whose first field is its key. `rest` has the other fields.
    fn put_parts(&mut self, kind: u8, key: &Key, rest: &[&[u8]]) {
        let key = &key.bytes()[..];
        let mut of_key = Head::<8>::new();
        of_key.length_unless_empty(1, key.len());
        let rest_bytes: usize = rest.iter().map(|part| part.len()).sum();
        self.begin(kind, of_key.bytes().len() + key.len() + rest_bytes);
        let out = &mut *self.out;
        of_key.write(out);
        out.put_slice(key);
        rest.iter().for_each(|part| put_unless_empty(part, out));
    }

    /// Appends an operation that the generated code encodes.
    fn put_message(&mut self, kind: u8, message: &impl Message) {
        self.begin(kind, message.encoded_len());
        message.encode_raw(self.out);
    }

    #[inline]
    fn put_write(
        &mut self,
        key: &Key,
        record: Record,
        origin: Origin,
        substitute: Option<&Substitute>,
        receipts: Option<&ReceiptList>,
        base: Option<&Base>,
    ) {
        let is_delta = matches!(substitute, Some(Substitute::Delta(_)));
        let kind = match (substitute, record.value()) {
            _ if is_delta || base.is_some() => BASED_WRITE,
            (None, Some(Value::Flat { .. }) | None) => WRITE,
            _ => LARGE_WRITE,
        };
        let mut record = encode_record(match substitute {
            None => record,
            Some(_) => record.with_contents(Value::EMPTY),
        });
        if let Some(
            Substitute::Patch(patch) | Substitute::BarePatch(patch) | Substitute::Delta(patch),
        ) = substitute
        {
            record.value = patch.changes.clone();
        }
        let mut of_value = Head::<40>::new();
        of_value.fixed(1, record.stamp);
        of_value.fixed(2, record.writer);
        of_value.varint(3, record.expires_at);
        of_value.varint(4, record.kind as u64);
        of_value.length_unless_empty(5, record.value.len());
        let mut of_record = Head::<48>::new();
        let mut end = Head::<40>::new();
        end.varint(6, record.retention.into());
        of_record.length(2, of_value.length + record.value.len() + end.length);
        of_record.append(&of_value);
        put_write_options(origin, substitute, &mut end);
        let mut rest = SmallVec::new();
        if let Some(list) = receipts {
            put_list(list, base, &mut rest);
        }
        if is_delta {
            rest.extend([10 << 3 | VARINT, 1]);
        }
        self.put_parts(
            kind,
            key,
            &[of_record.bytes(), &record.value, end.bytes(), &rest],
        );
    }

    #[inline]
    fn put_reads(&mut self, reads: &[KeyRead], avoids_transactions: bool, accepts_local: bool) {
        let mut message = Vec::with_capacity(reads.len() * 2 * KEY_READ_BYTES);
        reads.iter().for_each(|it| put_key_read(it, &mut message));
        if avoids_transactions {
            message.put_slice(&[2 << 3 | VARINT, 1]);
        }
        if accepts_local {
            message.put_slice(&[3 << 3 | VARINT, 1]);
        }
        self.begin(READS, message.len());
        self.out.put_slice(&message);
    }
}

/// Appends the fields of a write between its record and its receipts.
#[inline]
fn put_write_options(origin: Origin, substitute: Option<&Substitute>, end: &mut Head<40>) {
    end.varint(3, u64::from(origin == Origin::ValidRead));
    end.varint(4, u64::from(origin == Origin::Update));
    match substitute {
        Some(
            Substitute::Patch(patch) | Substitute::BarePatch(patch) | Substitute::Delta(patch),
        ) => end.version(5, patch.base),
        Some(Substitute::Reference(source)) => {
            end.begin(6, FIXED);
            end.put(&source.0.to_le_bytes());
        }
        None => {}
    }
    match origin {
        Origin::Proposal => end.varint(7, PROPOSAL),
        Origin::Chained => end.varint(7, CHAINED),
        Origin::Valid | Origin::ValidRead => end.varint(7, VALID),
        Origin::Client | Origin::Update => {}
    }
}

/// The fields of a read between its key and its function.
#[inline]
fn read_options(
    projection: Projection,
    is_explained: bool,
    ballot: Option<Version>,
    lease: Option<&Lease>,
) -> Head<64> {
    let mut end = Head::<64>::new();
    end.varint(2, u64::from(projection == Projection::Version));
    end.varint(3, u64::from(is_explained));
    if let Projection::RecordUpTo(bytes) = projection {
        end.varint(4, bytes.into());
    }
    if let Some(version) = ballot {
        end.version(5, version);
    }
    if let Some(lease) = lease {
        end.version(6, lease.holder.id);
        end.varint(7, u64::from(lease.is_released));
    }
    end
}

/// Appends `Write.receipts`, and `Write.proposal` if there is a base.
fn put_list(list: &ReceiptList, base: Option<&Base>, out: &mut SmallVec<u8, 512>) {
    let versions = |versions: [Version; 3]| {
        let mut fields = Head::<72>::new();
        for (number, version) in (1..).zip(versions).filter(|it| it.1 != Version::default()) {
            fields.version(number, version);
        }
        fields
    };
    let receipts = list.receipts.iter().map(|it| {
        let mut fields = versions([it.id, it.ballot, it.plain]);
        it.replies
            .iter()
            .for_each(|replies| fields.length(4, replies.len()));
        let replies = it.replies.as_deref().unwrap_or_default();
        let mut begin = Head::<8>::new();
        begin.length(4, fields.length + replies.len());
        (begin, fields, replies)
    });
    let receipts = SmallVec::<_, 2>::from_iter(receipts);
    let head = versions([list.ballot, list.since, list.plain]);
    let bytes = head.length
        + receipts
            .iter()
            .map(|it| it.0.length + it.1.length + it.2.len())
            .sum::<usize>();
    let mut begin = Head::<8>::new();
    begin.length(8, bytes);
    out.reserve(bytes + BASE_BYTES_MAX);
    out.extend_from_slice_copy(begin.bytes());
    out.extend_from_slice_copy(head.bytes());
    for (begin, fields, replies) in &receipts {
        [begin.bytes(), fields.bytes(), replies]
            .iter()
            .for_each(|part| out.extend_from_slice_copy(part));
    }
    if let Some(base) = base.map(proposals::encode_base) {
        let mut fields = Head::<BASE_BYTES_MAX>::new();
        fields.varint(1, base.kind as u64);
        (2..)
            .zip([base.stamp, base.writer, base.list_stamp, base.list_writer])
            .for_each(|(number, it)| fields.fixed(number, it));
        out.extend([9 << 3 | LENGTH, fields.length as u8]);
        out.extend_from_slice_copy(fields.bytes());
    }
}

/// Copies the replies, so that a stored list does not keep its whole message allocated.
fn read_list(mut fields: Fields<'_>) -> Result<Arc<ReceiptList>, Malformed> {
    let ([ballot, since, plain], mut receipts) = (fields.versions()?, SmallVec::<_, 4>::new());
    while let Some(mut receipt) = fields.message(4)? {
        let [id, ballot, plain] = receipt.versions()?;
        let replies = receipt
            .message(4)?
            .map(|it| Bytes::copy_from_slice(it.rest));
        receipt.end()?;

        receipts.push(Receipt {
            id,
            ballot,
            plain,
            replies,
        });
    }
    fields.end()?;
    // Owners keep the list, and its memory counts by its length.
    let mut exact = Vec::with_capacity(receipts.len());
    exact.extend(receipts);
    Ok(Arc::new(ReceiptList {
        ballot,
        since,
        plain,
        receipts: exact,
    }))
}

fn read_base(mut fields: Fields<'_>) -> Result<Box<Base>, Malformed> {
    let base = peer::Base {
        kind: fields.varint(1)? as i32,
        stamp: fields.fixed(2)?,
        writer: fields.fixed(3)?,
        list_stamp: fields.fixed(4)?,
        list_writer: fields.fixed(5)?,
    };
    fields.end()?;
    Ok(Box::new(proposals::decode_base(&base)))
}

/// Saves the call of `memcpy` for a part that is usually empty.
#[inline]
fn put_unless_empty(part: &[u8], out: &mut BytesMut) {
    if !part.is_empty() {
        out.put_slice(part);
    }
}

/// Appends an element of `Reads.keys`.
#[inline]
fn put_key_read(read: &KeyRead, out: &mut Vec<u8>) {
    let key = &read.key.bytes()[..];
    let mut of_key = Head::<8>::new();
    of_key.length_unless_empty(1, key.len());
    let mut end = Head::<40>::new();
    match read.projection {
        Projection::Version => end.varint(2, 1),
        Projection::RecordUpTo(bytes) => end.varint(3, bytes.into()),
        Projection::Record => {}
    }
    end.varint(4, read.slot.0.into());
    end.fixed(5, read.configuration.root);
    end.varint(6, read.configuration.number.into());
    end.fixed(7, read.configuration.owners);
    out.push(1 << 3 | LENGTH);
    let bytes = of_key.length + key.len() + end.length;
    encoding::encode_varint(bytes as u64, out);
    out.extend_from_slice(of_key.bytes());
    out.extend_from_slice(key);
    out.extend_from_slice(end.bytes());
}

fn read_slot(number: u64) -> Result<Slot, Malformed> {
    let slot = number as u32;
    let slot = u16::try_from(slot).map_err(|_out_of_range| Malformed::SlotRange { slot })?;
    Ok(Slot(slot))
}

const fn projection_of(version_only: bool, value_bytes_max: u32) -> Projection {
    match (version_only, value_bytes_max) {
        (true, _) => Projection::Version,
        (false, 0) => Projection::Record,
        (false, bytes) => Projection::RecordUpTo(bytes),
    }
}

fn read_operation(mut fields: Fields<'_>, now: Monotonic) -> Result<Operation, Malformed> {
    let token = fields.fixed(1)?;
    let slot = read_slot(fields.varint(2)?)?;
    let mut configuration = fields.message(3)?.ok_or(Malformed::NoConfiguration)?;
    let budget = fields.varint(4)?;
    let trace = fields.message(5)?;
    let kind = if let Some(write) = fields.message(WRITE)? {
        read_write(write, WRITE)?
    } else if let Some(read) = fields.message(7)? {
        read_read(read, false)?
    } else if let Some(updates) = fields.message(8)? {
        Kind::Updates(Box::new(updates::decode(updates.decode()?, now)?))
    } else if let Some(updated) = fields.message(9)? {
        Kind::UpdateResults(Box::new(updates::decode_results(updated.decode()?)?))
    } else if let Some(write) = fields.message(LARGE_WRITE)? {
        read_write(write, LARGE_WRITE)?
    } else if let Some(reads) = fields.message(READS)? {
        read_reads(reads)?
    } else if let Some(query) = fields.message(NOTE_QUERY)? {
        Kind::NoteQuery(Box::new(receipts::decode_query(query.decode()?)))
    } else if let Some(write) = fields.message(BASED_WRITE)? {
        read_write(write, BASED_WRITE)?
    } else if let Some(proposal) = fields.message(TRANSACTION_PROPOSAL)? {
        Kind::Transaction(Arc::new(proposals::decode(proposal.decode()?)?))
    } else if let Some(read) = fields.message(LOCK)? {
        read_read(read, true)?
    } else if let Some(sequence) = fields.message(SEQUENCE)? {
        Kind::Sequence(Box::new(proposals::decode_forward(sequence.decode()?)))
    } else if let Some(message) = fields.message(PERMIT)? {
        Kind::Permit(Box::new(permits::decode(message.decode()?)?))
    } else {
        return Err(Malformed::NoKind);
    };
    let operation = Operation {
        token,
        slot,
        configuration: SlotConfiguration {
            root: configuration.fixed(1)?,
            number: configuration.varint(2)? as u32,
            owners: configuration.fixed(3)?,
        },
        deadline: now.saturating_add(Duration::from_micros(budget)),
        // An invalid trace context is ignored.
        trace: trace
            .and_then(|trace| TraceParent::from_frame(trace.rest))
            .map(Box::new),
        kind,
    };
    configuration.end()?;
    fields.end()?;
    Ok(operation)
}

fn read_write(mut fields: Fields<'_>, kind: u8) -> Result<Kind, Malformed> {
    let key = fields.bytes(1)?;
    let mut record = fields.message(2)?.ok_or(Malformed::NoRecord)?;
    let (is_write_back, is_update) = (fields.varint(3)? > 0, fields.varint(4)? > 0);
    let base = fields.version(5)?;
    let source = fields.optional_fixed(6)?;
    let origin = match (is_write_back, is_update, fields.varint(7)?) {
        (false, false, PROPOSAL) => Origin::Proposal,
        (false, false, CHAINED) => Origin::Chained,
        (false, false, VALID) => Origin::Valid,
        (false, false, _) => Origin::Client,
        (true, ..) => Origin::ValidRead,
        (false, true, _) => Origin::Update,
    };
    let receipts = fields.message(8)?.map(read_list).transpose()?;
    let proposal = fields.message(9)?.map(read_base).transpose()?;
    let is_delta = fields.varint(10)? > 0;
    if proposal.is_some() && receipts.is_none() {
        return Err(Malformed::Base);
    }
    fields.end()?;
    let mut message = peer::Record {
        stamp: record.fixed(1)?,
        writer: record.fixed(2)?,
        expires_at: record.varint(3)?,
        kind: record.varint(4)? as i32,
        value: record.bytes(5)?,
        retention: record.varint(6)? as u32,
    };
    record.end()?;
    let substitute = match (kind, base, source) {
        (WRITE | LARGE_WRITE | BASED_WRITE, None, None) => None,
        (LARGE_WRITE | BASED_WRITE, Some(base), None) => {
            let changes = std::mem::take(&mut message.value);
            let patch = Patch { base, changes };
            Some(if is_delta {
                Substitute::Delta(patch)
            } else {
                Substitute::Patch(patch)
            })
        }
        (LARGE_WRITE | BASED_WRITE, None, Some(source)) => {
            Some(Substitute::Reference(NodeId(source)))
        }
        _ => return Err(Malformed::Base),
    };
    Ok(Kind::Write {
        key: Key::new(key),
        record: decode_record(message)?,
        origin,
        substitute: substitute.map(Arc::new),
        receipts,
        base: proposal,
    })
}

fn read_read(mut fields: Fields<'_>, locks: bool) -> Result<Kind, Malformed> {
    let key = fields.bytes(1)?;
    let (version_only, explain) = (fields.varint(2)? > 0, fields.varint(3)? > 0);
    let projection = projection_of(version_only, fields.varint(4)? as u32);
    let ballot = fields.version(5)?;
    let (holder, is_released) = (fields.version(6)?, fields.varint(7)? > 0);
    let function = fields
        .message(8)?
        .map(|it| Box::new(it.frame.slice_ref(it.rest)));
    let is_peek = fields.varint(9)? > 0;
    let (millis, avoids_transactions) = (fields.varint(10)? as u32, fields.varint(11)? > 0);
    let (wants_receipts, waiting_since) = (fields.varint(12)? > 0, fields.fixed(13)?);
    let accepts_local = fields.varint(14)? > 0;
    fields.end()?;
    Ok(Kind::Read {
        key: Key::new(key),
        projection,
        is_explained: explain,
        is_peek,
        avoids_transactions,
        accepts_local,
        ballot,
        wants_receipts,
        function,
        lease: holder.map(|id| {
            Box::new(Lease {
                holder: Holder {
                    id,
                    millis,
                    waiting_since,
                },
                is_released,
                locks,
            })
        }),
    })
}

fn read_reads(mut fields: Fields<'_>) -> Result<Kind, Malformed> {
    let mut reads = Vec::with_capacity(expected(fields.rest, KEY_READ_BYTES * 2 / 3));
    while let Some(mut read) = fields.message(1)? {
        if reads.len() == BATCH_KEYS_MAX {
            return Err(Malformed::TooManyReads);
        }
        reads.push(KeyRead {
            key: Key::new(read.bytes(1)?),
            projection: projection_of(read.varint(2)? > 0, read.varint(3)? as u32),
            slot: read_slot(read.varint(4)?)?,
            configuration: SlotConfiguration {
                root: read.fixed(5)?,
                number: read.varint(6)? as u32,
                owners: read.fixed(7)?,
            },
        });
        read.end()?;
    }
    let (avoids_transactions, accepts_local) = (fields.varint(2)? > 0, fields.varint(3)? > 0);
    fields.end()?;
    Ok(Kind::Reads {
        reads,
        avoids_transactions,
        accepts_local,
    })
}

/// A buffer of at most `N` bytes for encoded fields. Fields with the value 0 are omitted, as in protobuf.
struct Head<const N: usize> {
    bytes: [u8; N],
    length: usize,
}

impl<const N: usize> Head<N> {
    const fn new() -> Self {
        Self {
            bytes: [0; N],
            length: 0,
        }
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    fn put(&mut self, bytes: &[u8]) {
        self.bytes[self.length..][..bytes.len()].copy_from_slice(bytes);
        self.length += bytes.len();
    }

    /// Appends other fields, and needs room for all `M` bytes. A copy of a fixed size saves the call of `memcpy`.
    #[inline]
    fn append<const M: usize>(&mut self, other: &Head<M>) {
        self.put(&other.bytes);
        self.length -= M - other.length;
    }

    /// Appends the fields to `out`, with a copy of a fixed size.
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        let end = out.len() + self.length;
        out.extend_from_slice(&self.bytes);
        out.truncate(end);
    }

    fn begin(&mut self, number: u8, encoding: u8) {
        self.put(&[number << 3 | encoding]);
    }

    fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.put(&[(number & 0x7f) as u8 | 0x80]);
            number >>= 7;
        }
        self.put(&[number as u8]);
    }

    fn fixed(&mut self, number: u8, value: u64) {
        if value > 0 {
            self.begin(number, FIXED);
            self.put(&value.to_le_bytes());
        }
    }

    fn varint(&mut self, number: u8, value: u64) {
        if value > 0 {
            self.begin(number, VARINT);
            self.number(value);
        }
    }

    fn length(&mut self, number: u8, bytes: usize) {
        self.begin(number, LENGTH);
        self.number(bytes as u64);
    }

    fn version(&mut self, number: u8, version: Version) {
        let mut ballot = Head::<18>::new();
        ballot.fixed(1, version.stamp.raw());
        ballot.fixed(2, version.writer);
        self.length(number, ballot.bytes().len());
        self.put(ballot.bytes());
    }

    fn length_unless_empty(&mut self, number: u8, bytes: usize) {
        if bytes > 0 {
            self.length(number, bytes);
        }
    }
}

/// A reader of encoded fields, which are read in the order of their numbers. A missing field is 0 or empty.
struct Fields<'a> {
    frame: &'a Bytes,
    /// The part of `frame` that has not been read yet.
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    /// Whether the next field has this number and wire type. Consumes its tag if so.
    #[inline]
    fn is_next(&mut self, number: u8, encoding: u8) -> bool {
        let mut rest = self.rest.strip_prefix(&[number << 3 | encoding]);
        if number > SHORT_TAG_MAX {
            rest = rest.and_then(|it| it.strip_prefix(&[1]));
        }
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn fixed(&mut self, number: u8) -> Result<u64, Malformed> {
        Ok(self.optional_fixed(number)?.unwrap_or(0))
    }

    fn optional_fixed(&mut self, number: u8) -> Result<Option<u64>, Malformed> {
        if !self.is_next(number, FIXED) {
            return Ok(None);
        }
        let (value, rest) = self.rest.split_first_chunk().ok_or(Malformed::Fields)?;
        self.rest = rest;
        Ok(Some(u64::from_le_bytes(*value)))
    }

    fn varint(&mut self, number: u8) -> Result<u64, Malformed> {
        if self.is_next(number, VARINT) {
            self.number()
        } else {
            Ok(0)
        }
    }

    fn number(&mut self) -> Result<u64, Malformed> {
        encoding::decode_varint(&mut self.rest).map_err(|_invalid| Malformed::Fields)
    }

    fn message(&mut self, number: u8) -> Result<Option<Self>, Malformed> {
        if !self.is_next(number, LENGTH) {
            return Ok(None);
        }
        let length = usize::try_from(self.number()?).map_err(|_too_long| Malformed::Fields)?;
        let parts = self.rest.split_at_checked(length);
        let (message, rest) = parts.ok_or(Malformed::Fields)?;
        self.rest = rest;
        Ok(Some(Self {
            frame: self.frame,
            rest: message,
        }))
    }

    fn bytes(&mut self, number: u8) -> Result<Bytes, Malformed> {
        let bytes = self.message(number)?;
        Ok(bytes.map_or_else(Bytes::new, |it| it.frame.slice_ref(it.rest)))
    }

    fn version(&mut self, number: u8) -> Result<Option<Version>, Malformed> {
        let Some(mut ballot) = self.message(number)? else {
            return Ok(None);
        };
        let stamp = Stamp::from_raw(ballot.fixed(1)?);
        let version = Version::new(stamp, ballot.fixed(2)?);
        ballot.end()?;
        Ok(Some(version))
    }

    /// Reads the fields 1 to 3. A missing one is the lowest version.
    fn versions(&mut self) -> Result<[Version; 3], Malformed> {
        Ok([self.version(1)?, self.version(2)?, self.version(3)?].map(Option::unwrap_or_default))
    }

    /// Decodes the fields with the generated code.
    fn decode<M: Message + Default>(&self) -> Result<M, Malformed> {
        M::decode(self.frame.slice_ref(self.rest)).map_err(|_invalid| Malformed::Fields)
    }

    /// Checks that no fields are left.
    const fn end(&self) -> Result<(), Malformed> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(Malformed::Fields)
        }
    }
}
