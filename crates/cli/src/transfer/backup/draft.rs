//! The temporary files of a backup.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use tempfile::TempPath;

/// A file beside the target, which is removed unless it replaces the target.
pub(super) struct Draft {
    path: TempPath,
    target: PathBuf,
}

impl Draft {
    pub(super) fn create(target: &Path, extension: &str) -> io::Result<(Self, File)> {
        // A symbolic link stays, and its target is replaced.
        let target = fs::canonicalize(target).or_else(|_| std::path::absolute(target))?;
        if target.exists() && !target.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        // The name is random, because backups in different containers can have the same process id.
        let mut prefix = target.file_name().unwrap_or_default().to_owned();
        prefix.push(".");
        let (file, path) = tempfile::Builder::new()
            .prefix(&prefix)
            .suffix(&format!(".{extension}"))
            .tempfile_in(target.parent().unwrap_or(&target))?
            .into_parts();
        Ok((Self { path, target }, file))
    }

    pub(super) fn publish(self, file: &File) -> io::Result<()> {
        if let Ok(old) = self.target.metadata() {
            file.set_permissions(old.permissions())?;
        }
        file.sync_all()?;
        fs::rename(&self.path, &self.target)?;
        self.target
            .parent()
            .map_or(Ok(()), |directory| File::open(directory)?.sync_all())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn drafts_with_the_same_target_and_process_id_share_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("cache.rdb");
        let (first, mut file) = Draft::create(&target, "partial").unwrap();
        file.write_all(b"complete").unwrap();
        let _second = Draft::create(&target, "partial").unwrap();
        first.publish(&file).unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"complete");
    }
}
