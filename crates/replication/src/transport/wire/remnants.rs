//! Encodes *remnants*, which are what slot copies contain besides records: database flushes, ghosts, floors, marks,
//! cutoffs, promises, receipt lists and horizons. `docs/glossary.md` defines them.

use shard_cache_proto::peer::{
    self,
    pull_slots_response::{Omitted, PlacedReceipts, Promise, Trace},
};

use super::receipts;
use crate::{
    key::{Database, Key, Slot},
    store::{AccessCount, Remnants},
    version::{Stamp, Version},
};

/// Encodes the remnants of a page. The caller adds the other fields.
pub fn encode_remnants(remnants: &Remnants) -> peer::PullSlotsResponse {
    let of_slots = |remnants: &[(Slot, Version)]| -> Vec<Trace> {
        let remnants = remnants.iter();
        remnants
            .map(|(slot, version)| encode_trace(u64::from(slot.0), *version))
            .collect()
    };
    let ghosts = remnants.ghosts.iter();
    let promises = remnants.promises.iter().map(|(key, version)| Promise {
        key: key.bytes().clone(),
        stamp: version.stamp.raw(),
        writer: version.writer,
    });
    peer::PullSlotsResponse {
        ghosts: ghosts
            .map(|(place, version)| encode_trace(*place, *version))
            .collect(),
        floors: of_slots(&remnants.floors),
        marks: of_slots(&remnants.marks),
        cutoffs: of_slots(&remnants.cutoffs),
        omitted: remnants.listed.clone().map(|places| Omitted { places }),
        promises: promises.collect(),
        promised: of_slots(&remnants.promised),
        receipts: (remnants.receipts.iter())
            .map(|(place, list)| PlacedReceipts {
                place: *place,
                list: Some(receipts::encode(list)),
            })
            .collect(),
        horizons: of_slots(&remnants.horizons),
        flushed: encode_flushed(&remnants.flushed),
        popular: (!remnants.counts.is_empty()).then(|| encode_counts(&remnants.counts)),
        ..Default::default()
    }
}

pub(in crate::transport) fn encode_counts(counts: &[AccessCount]) -> peer::AccessCounts {
    peer::AccessCounts {
        places: counts.iter().map(|it| it.position).collect(),
        counts: counts.iter().map(|it| it.count).collect(),
    }
}

pub(in crate::transport) fn decode_counts(counts: &peer::AccessCounts) -> Vec<AccessCount> {
    let pairs = counts.places.iter().zip(&counts.counts);
    pairs
        .map(|(&position, &count)| AccessCount { position, count })
        .collect()
}

fn encode_trace(place: u64, version: Version) -> Trace {
    Trace {
        place,
        stamp: version.stamp.raw(),
        writer: version.writer,
    }
}

pub fn encode_flushed(flushed: &[(Database, Version)]) -> Vec<peer::Flushed> {
    let flushed = flushed.iter();
    flushed
        .map(|(database, version)| peer::Flushed {
            database: database.number().into(),
            stamp: version.stamp.raw(),
            writer: version.writer,
        })
        .collect()
}

/// Decodes, for each flushed database, the version up to which it was flushed. Omits unknown databases.
pub fn decode_flushed(flushed: &[peer::Flushed]) -> Vec<(Database, Version)> {
    let flushed = flushed.iter();
    flushed
        .filter_map(|flushed| {
            let version = Version::new(Stamp::from_raw(flushed.stamp), flushed.writer);
            Some((decode_database(flushed.database)?, version))
        })
        .collect()
}

pub(in crate::transport) fn decode_database(number: u32) -> Option<Database> {
    u8::try_from(number).ok().and_then(Database::new)
}

/// Decodes the remnants of a page. Omits invalid slot numbers.
pub fn decode_remnants(response: &peer::PullSlotsResponse) -> Remnants {
    let version = |trace: &Trace| Version::new(Stamp::from_raw(trace.stamp), trace.writer);
    let of_slots = |remnants: &[Trace]| -> Vec<(Slot, Version)> {
        let slot = |trace: &Trace| u16::try_from(trace.place).ok().map(Slot);
        let known = remnants.iter();
        known
            .filter_map(|trace| Some((slot(trace)?, version(trace))))
            .collect()
    };
    let ghosts = response.ghosts.iter();
    let promises = response.promises.iter().map(|promise| {
        let version = Version::new(Stamp::from_raw(promise.stamp), promise.writer);
        (Key::new(promise.key.clone()), version)
    });
    Remnants {
        ghosts: ghosts.map(|trace| (trace.place, version(trace))).collect(),
        floors: of_slots(&response.floors),
        marks: of_slots(&response.marks),
        cutoffs: of_slots(&response.cutoffs),
        listed: response.omitted.as_ref().map(|it| it.places.clone()),
        promises: promises.collect(),
        promised: of_slots(&response.promised),
        receipts: (response.receipts.iter())
            .filter_map(|it| Some((it.place, receipts::decode(it.list.as_ref()?))))
            .collect(),
        horizons: of_slots(&response.horizons),
        flushed: decode_flushed(&response.flushed),
        counts: response
            .popular
            .as_ref()
            .map(decode_counts)
            .unwrap_or_default(),
    }
}
