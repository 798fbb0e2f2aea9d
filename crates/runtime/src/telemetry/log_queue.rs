//! The queue of log lines for standard error. Logging never blocks on a slow reader of stderr: a separate thread writes
//! the lines. If the queue is full, lines are dropped and counted, and the log reports their number when the reader has
//! caught up.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use prometheus_client::metrics::counter::Counter;

const BYTES_MAX: usize = 256 * 1024;
const LINES_MAX: usize = 2048;

/// A bounded queue of log lines. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct LogQueue(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    waiting: Mutex<Waiting>,
    /// Notified when a line is added, and when all lines are written.
    changed: Condvar,
    dropped: Counter,
}

#[derive(Debug, Default)]
struct Waiting {
    lines: VecDeque<Vec<u8>>,
    /// Size of all lines, including the one that is being written.
    bytes: usize,
    /// Dropped lines that the log has not reported yet.
    unreported: u64,
}

impl LogQueue {
    /// Starts a thread that writes the lines to `sink`. If lines were dropped, the thread calls `report` with their
    /// number once the queue is empty again.
    ///
    /// # Errors
    /// The thread could not be created.
    pub(super) fn start(
        &self,
        sink: impl io::Write + Send + 'static,
        report: impl Fn(u64) + Send + 'static,
    ) -> io::Result<()> {
        let queue = self.clone();
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || queue.write_all(sink, report))
            .map(drop)
    }

    /// The metric that counts dropped lines.
    pub(super) fn dropped(&self) -> Counter {
        self.0.dropped.clone()
    }

    /// Waits until all lines are written, but not longer than `longest`.
    pub(super) fn flush(&self, longest: Duration) {
        let (waiting, changed) = (self.waiting(), &self.0.changed);
        // After a timeout nothing more can be done, so the result is ignored.
        drop(changed.wait_timeout_while(waiting, longest, |waiting| waiting.bytes > 0));
    }

    /// Adds a line. Drops it if the queue is full.
    pub(super) fn push(&self, line: &[u8]) {
        let mut waiting = self.waiting();
        if waiting.lines.len() < LINES_MAX && waiting.bytes + line.len() <= BYTES_MAX {
            waiting.lines.push_back(line.to_vec());
            waiting.bytes += line.len();
            self.0.changed.notify_all();
        } else {
            waiting.unreported += 1;
            self.0.dropped.inc();
        }
    }

    fn write_all(&self, mut sink: impl io::Write, report: impl Fn(u64)) {
        loop {
            let line = self.next();
            let written = sink.write_all(&line).and_then(|()| sink.flush());
            let mut waiting = self.waiting();
            waiting.bytes -= line.len();
            if written.is_err() {
                // The reader has closed the pipe, or the disk is full. Continue, because later writes may succeed.
                waiting.unreported += 1;
                self.0.dropped.inc();
            }
            let is_done = waiting.lines.is_empty();
            let unreported = match written {
                Ok(()) if is_done => std::mem::take(&mut waiting.unreported),
                Ok(()) | Err(_) => 0,
            };
            drop(waiting);
            if unreported > 0 {
                report(unreported);
            }
            if is_done {
                self.0.changed.notify_all();
            }
        }
    }

    fn next(&self) -> Vec<u8> {
        let mut waiting = self.waiting();
        loop {
            if let Some(line) = waiting.lines.pop_front() {
                return line;
            }
            waiting = self
                .0
                .changed
                .wait(waiting)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0
            .waiting
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    /// A pipe whose writes block until the reader receives the line.
    struct Pipe(mpsc::SyncSender<Vec<u8>>);

    impl io::Write for Pipe {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            let sent = self.0.send(line.to_vec());
            sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn unread_lines_are_dropped_and_reported_when_the_reader_continues() {
        let (pipe, reader) = mpsc::sync_channel(0);
        let queue = LogQueue::default();
        let log = queue.clone();
        let report = move |lines| log.push(format!("{lines} dropped").as_bytes());
        queue.start(Pipe(pipe), report).unwrap();
        let line = vec![b'x'; BYTES_MAX / 4];
        for _ in 0..6 {
            queue.push(&line);
        }
        assert_eq!(queue.dropped().get(), 2);
        for _ in 0..4 {
            assert_eq!(reader.recv_timeout(PATIENCE).unwrap(), line);
        }
        assert_eq!(reader.recv_timeout(PATIENCE).unwrap(), b"2 dropped");
        queue.flush(PATIENCE);
        assert_eq!(queue.waiting().bytes, 0);
    }

    #[test]
    fn a_closed_pipe_does_not_stop_the_queue() {
        let (pipe, reader) = mpsc::sync_channel(0);
        drop(reader);
        let queue = LogQueue::default();
        queue.start(Pipe(pipe), |_| {}).unwrap();
        for lost in 1..=2 {
            queue.push(b"line");
            queue.flush(PATIENCE);
            assert_eq!(queue.dropped().get(), lost);
        }
    }
}
