//! Continues a WAL that was loaded: under the same boot id, or after a power loss as its successor.

use std::{io, sync::Arc, sync::atomic::Ordering::SeqCst};

use shard_cache_membership::identity::BootId;

use super::{
    Header, Loaded, LogFailed, Wal, aside,
    buffer::lock,
    disk::{self, Disk, is_full},
    files::Files,
    items,
    segment::FRAME_HEADER_BYTES,
    state,
    writer::State,
};
use crate::{clock::BoxFuture, key::Slot};

/// A node keeps at most this many former boot ids. If a slot still needs an older one, the slot is lost.
const FORMER_BOOTS_MAX: usize = 16;

impl Loaded {
    /// Changes the states of the slots to those of a successor, and adds the boot id of the WAL to the former ones.
    pub fn prepare_successor(&mut self) {
        let boot_id = self.boot_id();
        self.former_boots.retain(|it| *it != boot_id);
        self.former_boots.insert(0, boot_id);
        self.former_boots.truncate(FORMER_BOOTS_MAX);
        for saved in self.slots.iter_mut().flatten() {
            saved.state = saved.state.clone().for_successor();
        }
    }
}

impl Wal {
    /// Continues the WAL that was loaded. If `boot_id` is a new one, call [`Loaded::prepare_successor`] first.
    ///
    /// # Errors
    /// If the disk fails, or is too full for a successor. The log stays intact, and the node must not start.
    pub fn resume(&self, loaded: &Loaded, boot_id: BootId) -> BoxFuture<io::Result<()>> {
        let Some(shared) = self.0.clone() else {
            return Box::pin(std::future::ready(Ok(())));
        };
        *lock(&shared.marks) = loaded.marks.clone();
        if !loaded.former_boots.is_empty() {
            shared.save(items::FORMER_BOOTS, |out| {
                state::put_boots(out, &loaded.former_boots)
            });
        }
        let succession = (boot_id != loaded.boot_id()).then(|| succession_frame(loaded));
        let (segments, schedule) = (loaded.segments.clone(), loaded.schedule.clone());
        let (disk, served_end) = (Arc::clone(&shared.writer.disk), loaded.served_end);
        disk::run(&*disk, move || {
            let (writer, disk) = (&shared.writer, &*shared.writer.disk);
            let mut output = writer.output();
            let State::Loading { is_outdated } = output.state else {
                return Ok(());
            };
            (output.is_resuming, output.identity.boot_id) = (true, boot_id);
            let header = Header {
                is_recovering: true,
                ..writer.header(&output.identity, false)
            };
            let mut files = Files::resume(disk, &segments, schedule)?;
            let full = match succession {
                None => match files.reopen(disk, &header) {
                    Err(error) if !is_full(&error) => return Err(error),
                    reopened => reopened.err(),
                },
                Some(frame) => {
                    // Until the frame is synced, the WAL must look as after a power loss of the former boot id.
                    let former = Header {
                        identity: segments.last().1.identity.clone(),
                        machine_boot: String::new(),
                        ..header.clone()
                    };
                    files.reopen(disk, &former)?;
                    succeed(&mut files, disk, frame, &header)?;
                    None
                }
            };
            output.state = State::Open(files);
            writer.durable_mark.store(served_end, SeqCst);
            match (full, is_outdated) {
                (None, false) => {}
                (None, true) => {
                    output.retirement.keep(aside::REPLACED);
                    writer.begin(&mut output, false);
                }
                (Some(error), false) => writer.fail(&mut output, &error),
                (Some(error), true) => writer.fail_with_gap(&mut output, &error),
            }
            Ok(())
        })
    }

    /// Continues a WAL under a new boot id after [`resume`](Self::resume) has continued it under its own. Call
    /// [`Loaded::prepare_successor`] first.
    pub async fn succeed(&self, loaded: &Loaded, boot_id: BootId) {
        let Some(shared) = &self.0 else { return };
        let (writer, frame) = (Arc::clone(&shared.writer), succession_frame(loaded));
        let job = move || {
            let (output, disk) = (&mut *writer.output(), &*writer.disk);
            writer.write_buffer(output);
            let recovering = |identity| Header {
                is_recovering: true,
                ..writer.header(identity, false)
            };
            let former_identity = output.identity.clone();
            output.identity.boot_id = boot_id;
            let former = Header {
                machine_boot: String::new(),
                ..recovering(&former_identity)
            };
            let header = recovering(&output.identity);
            if let State::Open(files) = &mut output.state {
                let begun = match output.failure {
                    None => files.begin_segment(disk, &former),
                    Some(_) => Err(io::Error::other(LogFailed)),
                };
                if let Err(error) = begun.and_then(|()| succeed(files, disk, frame, &header)) {
                    writer.fail_with_gap(output, &error);
                }
            }
        };
        disk::run(&*shared.writer.disk, job).await;
        shared.save(items::FORMER_BOOTS, |out| {
            state::put_boots(out, &loaded.former_boots)
        });
    }
}

/// The frame with the former boot ids and the slot states of a successor.
fn succession_frame(loaded: &Loaded) -> Vec<u8> {
    let mut frame = vec![0; FRAME_HEADER_BYTES];
    items::put(&mut frame, items::FORMER_BOOTS, |out| {
        state::put_boots(out, &loaded.former_boots)
    });
    for (slot, saved) in (0..=u16::MAX).map(Slot).zip(&loaded.slots) {
        if let Some(saved) = saved {
            items::put(&mut frame, items::SLOT_STATE, |out| {
                state::put_slot(out, slot, saved)
            });
        }
    }
    frame
}

/// Syncs the frame, and only then begins a segment under the new boot id.
fn succeed(
    files: &mut Files,
    disk: &dyn Disk,
    mut frame: Vec<u8>,
    header: &Header,
) -> io::Result<()> {
    files.append(&mut frame)?;
    files.sync(disk)?;
    files.begin_segment(disk, header)?;
    files.sync(disk)
}
