//! Lists the keys of a source: each database of each server in turn.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use super::{Query, Server, setback::Setback};
use crate::{
    exit::Failure,
    transfer::{
        PAGE_KEYS,
        importer::Keys,
        link::Reply,
        room::{Need, SAMPLE_KEYS},
    },
};

/// The sample of a database ends when its values have this many bytes.
const SAMPLE_BYTES_MAX: f64 = 16e6;
/// It is read in parts of this many keys, from at most this many pages.
const SAMPLE_PART_KEYS: usize = 20;
const SAMPLE_PAGES_MAX: usize = 10;

pub(in crate::transfer) struct Scan {
    /// The address, the database and the number of keys of the remaining parts. The last one is the present one.
    parts: Vec<(String, u64, u64)>,
    cursor: Bytes,
    /// The value of `Server::disturbances` at the start. `None` if a slot was moving then.
    disturbances: Option<u64>,
    has_skipped_shard: bool,
}

impl Scan {
    pub(in crate::transfer) async fn begin(server: &mut Server) -> Result<Self, Failure> {
        let disturbances = (!server.topology.is_moving).then_some(server.disturbances);
        Ok(Self {
            disturbances,
            ..Self::of(server.sizes().await?)
        })
    }

    fn of(parts: Vec<(String, u64, u64)>) -> Self {
        Self {
            parts,
            cursor: "0".into(),
            disturbances: None,
            has_skipped_shard: false,
        }
    }

    /// The databases that remain to be read.
    pub(in crate::transfer) fn databases(&self) -> impl Iterator<Item = u64> {
        self.parts.iter().map(|it| it.1)
    }

    pub(in crate::transfer) const fn is_finished(&self) -> bool {
        self.parts.is_empty()
    }

    /// Whether the finished scan has returned each key that the source had all along.
    pub(in crate::transfer) async fn was_undisturbed(
        &self,
        server: &mut Server,
    ) -> Result<bool, Failure> {
        server.refresh().await?;
        Ok(self.disturbances == Some(server.disturbances))
    }

    /// `false` if a server has left the source before its scan had ended.
    pub(in crate::transfer) const fn has_seen_all_shards(&self) -> bool {
        !self.has_skipped_shard
    }

    /// A database and some of its keys. `None` at the end.
    pub(in crate::transfer) async fn next_page(
        &mut self,
        server: &mut Server,
    ) -> Result<Option<(u64, Vec<Bytes>)>, Failure> {
        let Some((address, database, _)) = self.parts.last().cloned() else {
            return Ok(None);
        };
        let scan = async |server: &mut Server| {
            let Some(shard) = server
                .topology
                .shards
                .iter()
                .find(|it| it.address == address)
                .cloned()
            else {
                return Ok(None);
            };
            let reply = server
                .call_in(
                    &address,
                    &[database],
                    &[b"SCAN", &self.cursor, b"COUNT", PAGE_KEYS],
                )
                .await?
                .remove(0);
            let error = Reply::error(&reply).unwrap_or("the reply is malformed");
            let page = reply
                .page()
                .ok_or_else(|| Setback::of_error(&address, "SCAN", error))?;
            if !page.1.is_empty() {
                server.filled.insert(shard.address, shard.run_id);
            }
            Ok(Some(page))
        };
        let (page, keys);
        page = server.retry(scan).await?;
        self.has_skipped_shard |= page.is_none();
        (self.cursor, keys) = page.unwrap_or(("0".into(), Vec::new()));
        self.parts.pop_if(|_| self.cursor == "0");
        Ok(Some((database, keys)))
    }

    /// The keys of the next `pages` pages, with their values.
    pub(in crate::transfer) fn keys<'a>(
        &'a mut self,
        server: &'a mut Server,
        pages: usize,
    ) -> Keys<'a> {
        let keys = stream::try_unfold((self, server, pages), async |(scan, server, mut pages)| {
            loop {
                if let Some(found) = server.next_value().await? {
                    return Ok(Some((found, (scan, server, pages))));
                }
                let Some((database, keys)) = (if pages > 0 && !server.is_withholding() {
                    scan.next_page(server).await?
                } else {
                    None
                }) else {
                    return Ok(None);
                };
                server.request(Query::Value, database, keys);
                pages -= 1;
            }
        });
        keys.fuse().boxed_local()
    }
}

impl Server {
    /// Adds the memory that the keys need, from a sample of each database of each server.
    pub(in crate::transfer) async fn estimate(&mut self, need: &mut Need) -> Result<(), Failure> {
        for part @ (_, database, count) in self.sizes().await? {
            let (mut scan, mut keys, mut sample) =
                (Scan::of(vec![part]), Vec::new(), Vec::<(Bytes, f64)>::new());
            for _ in 0..SAMPLE_PAGES_MAX {
                if keys.len() < SAMPLE_KEYS {
                    keys.extend(scan.next_page(self).await?.into_iter().flat_map(|it| it.1));
                }
            }
            keys.truncate(SAMPLE_KEYS);
            for keys in keys.chunks(SAMPLE_PART_KEYS) {
                if sample.iter().map(|it| it.1).sum::<f64>() < SAMPLE_BYTES_MAX {
                    self.request(Query::Value, database, keys.to_vec());
                }
                while let Some(found) = self.next_value().await? {
                    sample.push((found.key.clone(), found.memory_bytes() as f64));
                }
            }
            need.add_sample(database, count, &sample);
        }
        Ok(())
    }
}
