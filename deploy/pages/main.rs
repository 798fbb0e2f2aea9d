//! Writes the manual pages of `shard-cache`, one per command, and shell completions: `shard-cache-pages DIRECTORY`.

use std::{env, fs, io, path::PathBuf};

use clap_complete::Shell;

fn main() -> io::Result<()> {
    let directory = env::args_os().nth(1).map(PathBuf::from);
    let directory =
        directory.ok_or_else(|| io::Error::other("usage: shard-cache-pages DIRECTORY"))?;
    let (pages, completions) = (directory.join("man"), directory.join("completions"));
    fs::create_dir_all(&pages)?;
    fs::create_dir_all(&completions)?;
    clap_mangen::generate_to(shard_cache::cli::command(), &pages)?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        let mut command = shard_cache::cli::command();
        clap_complete::generate_to(shell, &mut command, "shard-cache", &completions)?;
    }
    Ok(())
}
