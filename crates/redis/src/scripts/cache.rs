//! The scripts that a node remembers.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use foldhash::fast::RandomState;
use lru::LruCache;
use prometheus_client::metrics::gauge::Gauge;

use crate::{
    scripts::lua::{self, Script},
    wire::fault::Fault,
};

/// Maximum number of scripts that a node caches. If there are more, it forgets the one that was least recently loaded
/// or called by its digest.
const SCRIPTS_MAX: usize = 1000;
/// Maximum total size of these scripts in bytes.
const TOTAL_BYTES_MAX: usize = 32 << 20;
/// Maximum size of a script in bytes.
const SCRIPT_BYTES_MAX: usize = 1024 * 1024;

/// Loaded scripts, by the SHA-1 of their text.
pub struct Scripts {
    loaded: Mutex<Loaded>,
    count: Gauge,
    size_factor: usize,
}

struct Loaded {
    by_digest: LruCache<String, Arc<Script>>,
    /// The same scripts. EVAL finds them here without computing a digest.
    by_text: HashMap<Bytes, Arc<Script>, RandomState>,
    text_bytes: usize,
}

impl Default for Loaded {
    fn default() -> Self {
        Self {
            by_digest: LruCache::unbounded(),
            by_text: HashMap::default(),
            text_bytes: 0,
        }
    }
}

impl Loaded {
    fn insert(&mut self, script: &Arc<Script>, size_factor: usize) {
        let replaced = self
            .by_digest
            .push(script.digest.clone(), Arc::clone(script));
        if let Some((_, replaced)) = replaced {
            self.forget_text(&replaced);
        }
        self.by_text.insert(script.text.clone(), Arc::clone(script));
        self.text_bytes += script.text.len();
        while (self.by_digest.len() > size_factor * SCRIPTS_MAX
            || self.text_bytes > size_factor * TOTAL_BYTES_MAX)
            && let Some((_, oldest)) = self.by_digest.pop_lru()
        {
            self.forget_text(&oldest);
        }
    }

    fn forget_text(&mut self, script: &Script) {
        self.by_text.remove(&script.text);
        self.text_bytes -= script.text.len();
    }
}

impl Scripts {
    /// `count` follows the number of scripts. `size_factor` multiplies the limits for all scripts.
    pub fn new(count: Gauge, size_factor: usize) -> Self {
        Self {
            loaded: Mutex::default(),
            count,
            size_factor,
        }
    }

    /// Remembers a script.
    pub fn load(&self, text: &[u8]) -> Result<Arc<Script>, Fault> {
        let (size, max) = (text.len(), SCRIPT_BYTES_MAX);
        if size > max {
            return Err(Fault::LongScript { size, max });
        }
        if let Some(script) = self.lock().by_text.get(text) {
            return Ok(Arc::clone(script));
        }
        lua::check(text).map_err(|error| Fault::Script(error.0))?;
        let script = Arc::new(Script {
            digest: lua::digest(text),
            // Copies the text. A slice would keep the whole command in memory, including its possibly large arguments.
            text: Bytes::copy_from_slice(text),
        });
        let mut loaded = self.lock();
        loaded.insert(&script, self.size_factor);
        self.count.set(loaded.by_digest.len() as i64);
        Ok(script)
    }

    pub fn find(&self, digest: &str) -> Option<Arc<Script>> {
        self.lock().by_digest.get(digest).cloned()
    }

    /// Forgets all scripts, and returns their digests.
    pub fn flush(&self) -> Vec<String> {
        let mut loaded = self.lock();
        self.count.set(0);
        std::mem::take(&mut *loaded)
            .by_digest
            .into_iter()
            .map(|(digest, _)| digest)
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, Loaded> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_scripts_displace_the_oldest_ones() {
        let scripts = Scripts::new(Gauge::default(), 1);
        let load = |number: usize| {
            let text = format!("return {number:02} --{}", "x".repeat(SCRIPT_BYTES_MAX - 12));
            scripts
                .load(text.as_bytes())
                .expect("it is valid")
                .digest
                .clone()
        };
        let digests: Vec<String> = (0..33).map(load).collect();
        let forgotten = digests
            .iter()
            .filter(|digest| scripts.find(digest).is_none());
        assert_eq!(forgotten.collect::<Vec<_>>(), [&digests[0]]);
        assert_eq!(scripts.lock().by_text.len(), 32);
        assert_eq!(scripts.count.get(), 32);
    }
}
