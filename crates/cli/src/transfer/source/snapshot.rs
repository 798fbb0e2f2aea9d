//! An RDB file as the source of an import.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read, Seek as _},
    path::PathBuf,
};

use flate2::bufread::MultiGzDecoder;

use crate::{
    exit::Failure,
    rdb::{
        self, Settings,
        file::{Item, Reader},
    },
    transfer::{
        ledger::temporary_failure,
        room::Need,
        writes::{Found, body_of},
    },
};

const BUFFER_BYTES: usize = 1 << 16;
const GZIP: &[u8] = b"\x1f\x8b";
const APPEND_ONLY_REMEDY: &str = "import from the running server, or start Redis with a copy of the whole directory and --appendonly yes, and import from it";

pub(in crate::transfer) struct Snapshot {
    name: String,
    file: File,
}

fn failure(name: &str, error: &rdb::Error) -> Failure {
    let failure = Failure::failed(format!("{name}: {error}"));
    match error {
        rdb::Error::AppendOnly => failure.with_hint(APPEND_ONLY_REMEDY),
        _ => failure,
    }
}

/// Copies a pipe to a temporary file, because a snapshot is read twice.
fn spool(name: &str, mut pipe: impl Read) -> Result<File, Failure> {
    let mut file = tempfile::tempfile().map_err(|it| temporary_failure(&it))?;
    io::copy(&mut pipe, &mut file).map_err(|error| {
        Failure::system(
            &format!("cannot copy {name} to a temporary file in TMPDIR"),
            &error,
        )
    })?;
    Ok(file)
}

impl Snapshot {
    /// Reads the whole file, so that a damaged one changes nothing. Adds its keys to `need`.
    pub(in crate::transfer) fn check(
        path: PathBuf,
        need: &mut Need,
        now_millis: i64,
    ) -> Result<Self, Failure> {
        let checked = Self::open(path).and_then(|snapshot| {
            for found in snapshot.keys()? {
                let found = found?;
                if found.expires_at.is_none_or(|at| at > now_millis) {
                    need.add(found.database, &found.key, found.memory_bytes() as f64);
                }
            }
            Ok(snapshot)
        });
        checked.map_err(|failure| Failure {
            message: format!("{}; nothing was imported", failure.message),
            ..failure
        })
    }

    fn open(path: PathBuf) -> Result<Self, Failure> {
        let name = path.display().to_string();
        if name == "-" {
            let name = "stdin".to_owned();
            return spool(&name, io::stdin().lock()).map(|file| Self { name, file });
        }
        let unreadable = |error: io::Error| match name.contains(':') {
            true => Failure::system(&name, &error).with_hint("for a server, begin with redis://"),
            false => Failure::system(&name, &error),
        };
        let file = File::open(&path).map_err(unreadable)?;
        let kind = file.metadata().map_err(unreadable)?.file_type();
        let has_manifest = || {
            path.read_dir().is_ok_and(|it| {
                it.flatten()
                    .any(|it| it.path().extension().is_some_and(|it| it == "manifest"))
            })
        };
        // A replica uses the snapshot of its primary as the base, and only the name shows that.
        if name.trim_end_matches(".gz").ends_with(".base.rdb") || kind.is_dir() && has_manifest() {
            return Err(failure(&name, &rdb::Error::AppendOnly));
        } else if kind.is_dir() {
            return Err(Failure::failed(format!("{name} is a directory"))
                .with_hint("name the RDB files in it"));
        }
        let file = if kind.is_file() {
            file
        } else {
            spool(&name, file)?
        };
        Ok(Self { name, file })
    }

    fn reader(&self) -> Result<Reader<Box<dyn Read + '_>>, rdb::Error> {
        let mut file = BufReader::with_capacity(BUFFER_BYTES, &self.file);
        file.rewind()?;
        let source: Box<dyn Read> = match file.fill_buf()?.starts_with(GZIP) {
            true => Box::new(BufReader::with_capacity(
                BUFFER_BYTES,
                MultiGzDecoder::new(file),
            )),
            false => Box::new(file),
        };
        Reader::new(source, Settings::VERBATIM)
    }

    pub(in crate::transfer) fn keys(
        &self,
    ) -> Result<impl Iterator<Item = Result<Found, Failure>>, Failure> {
        let mut reader = self.reader().map_err(|it| failure(&self.name, &it))?;
        let items = std::iter::from_fn(move || reader.next_item().transpose()).fuse();
        Ok(items.map(|item| {
            Ok(match item.map_err(|it| failure(&self.name, &it))? {
                Item::Functions => Found {
                    database: 0,
                    key: Default::default(),
                    expires_at: None,
                    body: Err("a library of functions: use EVAL instead".to_owned()),
                },
                Item::Key(record) => Found {
                    database: record.database,
                    expires_at: record.expires_at,
                    body: (record.key.as_ref())
                        .map_or(Err("a key of more than 1 MiB".to_owned()), |_| {
                            body_of(record.contents)
                        }),
                    key: record.key.unwrap_or_default().into(),
                },
            })
        }))
    }
}
