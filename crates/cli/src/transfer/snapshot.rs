//! An RDB file as the source of an import.

use std::{fs::File, io::BufReader, path::PathBuf};

use super::{
    tally::Tally,
    writes::{Found, body_of},
};
use crate::{
    exit::Failure,
    rdb::{
        self, Settings,
        file::{self, Item, Reader},
    },
};

pub(super) struct Snapshot {
    path: PathBuf,
    /// `None` after the end.
    reader: Option<Reader<BufReader<File>>>,
}

impl Snapshot {
    /// Checks the whole file first, so that a damaged one changes nothing.
    pub(super) fn open(path: PathBuf) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let metadata = path.metadata().map_err(|error| {
            let failure = Failure::system(&name, &error);
            if name.contains(':') {
                failure.with_hint("for a server, begin with redis://")
            } else {
                failure
            }
        })?;
        if !metadata.is_file() {
            return Err(Failure::failed(format!("{name} is not a regular file")));
        }
        let open = || {
            let mut file = File::open(&path)?;
            file::verify(&mut file)?;
            Reader::new(BufReader::with_capacity(1 << 16, file), Settings::VERBATIM)
        };
        let reader = open()
            .map_err(|error| Failure::failed(format!("{name}: {error}; nothing was imported")))?;
        Ok(Self {
            path,
            reader: Some(reader),
        })
    }

    pub(super) fn next_key(&mut self, tally: &Tally) -> Result<Option<Found>, Failure> {
        let failed =
            |error: rdb::Error| Failure::failed(format!("{}: {error}", self.path.display()));
        while let Some(reader) = &mut self.reader {
            match reader.next_item().map_err(failed)? {
                None => self.reader = None,
                Some(Item::Functions) => {
                    tally.skip(0, b"", "a library of functions: use EVAL instead")
                }
                Some(Item::Key(record)) => {
                    let body = record
                        .key
                        .as_ref()
                        .map_or(Err("a key of more than 1 MiB".to_owned()), |_| {
                            body_of(record.contents)
                        });
                    let (database, key, expires_at) = (
                        record.database,
                        record.key.unwrap_or_default().into(),
                        record.expires_at,
                    );
                    return Ok(Some(Found {
                        database,
                        key,
                        expires_at,
                        body,
                    }));
                }
            }
        }
        Ok(None)
    }
}
