//! Background tasks: the [`Workers`] trait, which the simulator replaces, and its implementation on tokio.
//!
//! A node owns all tasks that it starts. They end when the node stops.

mod poll_on_wake;

use std::{
    collections::BTreeMap,
    fmt,
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use tokio::{runtime::Handle, task::JoinError};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::poll_on_wake::PollOnWake;
use crate::clock::{BoxFuture, Clock, Monotonic};

/// Yields to the other runnable tasks of this thread. Unlike `tokio::task::yield_now`, it does not wait for a poll of
/// the sockets, so it takes no system call.
pub async fn yield_to_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Yields until this thread has polled its sockets, so that requests which have just arrived need not wait for a long task.
pub async fn yield_to_sockets() {
    tokio::task::yield_now().await;
}

/// Starts a job that may block, on a thread of the current runtime's pool. The job cannot be cancelled.
pub fn start_blocking(job: Box<dyn FnOnce() + Send>) {
    drop(tokio::task::spawn_blocking(job));
}

/// Runs background tasks.
pub trait Workers: Send + Sync + 'static {
    /// Starts a task. It ends when its future completes or when the node stops. `name` appears in the list of tasks at
    /// `/debug/pprof/goroutine`.
    fn spawn(&self, name: &'static str, task: BoxFuture<()>);

    /// Starts a task on the caller's runtime. Use it for tasks whose result the caller awaits, because this saves a
    /// wake-up across threads.
    fn spawn_on_current(&self, name: &'static str, task: BoxFuture<()>) {
        self.spawn(name, task);
    }

    /// Runs a job that computes for a long time, on a thread that serves no connection. The job cannot be cancelled. The
    /// default runs it at once, which takes no time in a simulation.
    fn compute(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }

    /// Whether a job of [`Self::compute`] may wait for tasks.
    fn has_compute_threads(&self) -> bool {
        false
    }

    /// Cancels all tasks and waits until they have ended. Tasks that are started afterwards end at once.
    fn stop(&self) -> BoxFuture<()>;
}

/// Runs background tasks on one tokio runtime, and connections on the runtimes of the I/O threads.
pub struct TokioWorkers {
    runtime: Handle,
    io_threads: IoThreads,
}

/// The threads that serve connections, each with its own runtime.
///
/// New connections are assigned round-robin. A connection stays on its thread.
#[derive(Clone)]
pub struct IoThreads {
    runtimes: Arc<[Handle]>,
    next: Arc<AtomicUsize>,
    tasks: TaskTracker,
    registry: TaskRegistry,
    stopped: CancellationToken,
}

/// The tasks that are running. A task is listed from its start to its end.
#[derive(Clone)]
pub struct TaskRegistry {
    clock: Arc<dyn Clock>,
    table: Arc<Mutex<TaskTable>>,
}

#[derive(Default)]
struct TaskTable {
    started: u64,
    running: BTreeMap<u64, Arc<Task>>,
}

struct Task {
    name: &'static str,
    started_at: Monotonic,
    polls: AtomicU64,
    is_polled: AtomicBool,
}

/// Snapshot of a running task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskView {
    /// Sequence number, in order of start.
    pub id: u64,
    /// Name that was passed to `spawn`.
    pub name: &'static str,
    /// Time since the task was started.
    pub age: Duration,
    /// Number of times that the task was polled.
    pub polls: u64,
    /// Whether the task was running on a thread, rather than waiting.
    pub is_polled: bool,
}

impl TaskRegistry {
    /// All running tasks, the oldest first.
    #[must_use]
    pub fn tasks(&self) -> Vec<TaskView> {
        let now = self.clock.monotonic();
        let view = |(id, task): (&u64, &Arc<Task>)| TaskView {
            id: *id,
            name: task.name,
            age: now.saturating_sub(task.started_at),
            polls: task.polls.load(Ordering::Relaxed),
            is_polled: task.is_polled.load(Ordering::Relaxed),
        };
        self.lock_table().running.iter().map(view).collect()
    }

    /// Runs `work` as a task that is listed until it ends or is dropped.
    async fn track(self, name: &'static str, work: impl Future<Output = ()>) {
        let task = Arc::new(Task {
            name,
            started_at: self.clock.monotonic(),
            polls: AtomicU64::new(0),
            is_polled: AtomicBool::new(false),
        });
        let _entry = self.enter(Arc::clone(&task));
        let mut work = pin!(work);
        poll_fn(|context| {
            // Only this task writes the counters, so a load and a store replace an atomic increment.
            let polls = task.polls.load(Ordering::Relaxed);
            task.polls.store(polls + 1, Ordering::Relaxed);
            task.is_polled.store(true, Ordering::Relaxed);
            let polled = work.as_mut().poll(context);
            task.is_polled.store(false, Ordering::Relaxed);
            polled
        })
        .await;
    }

    fn enter(&self, task: Arc<Task>) -> Entry {
        let mut table = self.lock_table();
        table.started += 1;
        let id = table.started;
        table.running.insert(id, task);
        Entry {
            registry: self.clone(),
            id,
        }
    }

    fn lock_table(&self) -> MutexGuard<'_, TaskTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes a task from the registry when dropped.
struct Entry {
    registry: TaskRegistry,
    id: u64,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.registry.lock_table().running.remove(&self.id);
    }
}

impl IoThreads {
    /// Returns a handle that starts new tasks on the caller's runtime. The new handle and `self` share one set of
    /// tasks.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn on_current_runtime(&self) -> Self {
        Self {
            runtimes: [Handle::current()].into(),
            ..self.clone()
        }
    }

    /// Starts a task on the next I/O thread in round-robin order. It ends when its future completes or when the node
    /// stops. `name` appears in the list of tasks at `/debug/pprof/goroutine`.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        self.spawn_on(&self.runtimes[next % self.runtimes.len()], name, task);
    }

    fn spawn_on(
        &self,
        runtime: &Handle,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let stopped = PollOnWake::new(self.stopped.clone().cancelled_owned());
        let task = self.registry.clone().track(name, task);
        let task = async move {
            tokio::select! {
                biased;
                () = stopped => tracing::trace!(name, "task stopped"),
                () = task => tracing::trace!(name, "task ended"),
            }
        };
        // The join handle is not needed, because `stop` waits for all tasks through the `TaskTracker`.
        drop(self.tasks.spawn_on(task, runtime));
    }
}

/// Runs `work` on the runtime's pool for blocking work, so that it does not delay other tasks. Dropping the future does
/// not cancel the work.
///
/// # Errors
/// [`JoinError`] if `work` has panicked or the runtime is shutting down.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    tokio::task::spawn_blocking(work).await
}

impl TokioWorkers {
    /// Runs background tasks on the caller's runtime, and connections on `runtimes`. If `runtimes` is empty, the
    /// caller's runtime serves the connections as well.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn with_io_threads(clock: Arc<dyn Clock>, mut runtimes: Vec<Handle>) -> Self {
        let runtime = Handle::current();
        if runtimes.is_empty() {
            runtimes.push(runtime.clone());
        }
        Self {
            runtime,
            io_threads: IoThreads {
                runtimes: runtimes.into(),
                next: Arc::new(AtomicUsize::new(0)),
                tasks: TaskTracker::new(),
                registry: TaskRegistry {
                    clock,
                    table: Arc::default(),
                },
                stopped: CancellationToken::new(),
            },
        }
    }

    /// The threads that serve connections.
    #[must_use]
    pub fn io_threads(&self) -> IoThreads {
        self.io_threads.clone()
    }

    /// The running tasks, including those that serve connections.
    #[must_use]
    pub fn registry(&self) -> TaskRegistry {
        self.io_threads.registry.clone()
    }
}

impl Workers for TokioWorkers {
    fn spawn(&self, name: &'static str, task: BoxFuture<()>) {
        self.io_threads.spawn_on(&self.runtime, name, task);
    }

    fn spawn_on_current(&self, name: &'static str, task: BoxFuture<()>) {
        match Handle::try_current() {
            Ok(here) => self.io_threads.spawn_on(&here, name, task),
            Err(_outside) => self.spawn(name, task),
        }
    }

    fn compute(&self, job: Box<dyn FnOnce() + Send>) {
        drop(self.runtime.spawn_blocking(job));
    }

    fn has_compute_threads(&self) -> bool {
        true
    }

    fn stop(&self) -> BoxFuture<()> {
        self.io_threads.stopped.cancel();
        self.io_threads.tasks.close();
        let tasks = self.io_threads.tasks.clone();
        Box::pin(async move { tasks.wait().await })
    }
}

impl fmt::Debug for TokioWorkers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokioWorkers({} tasks)", self.io_threads.tasks.len())
    }
}

impl fmt::Debug for TaskRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TaskRegistry({} tasks)", self.lock_table().running.len())
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::clock::SystemClock;

    #[tokio::test]
    async fn a_task_is_listed_until_it_ends() {
        let workers = TokioWorkers::with_io_threads(Arc::new(SystemClock::new()), Vec::new());
        let (end, ended) = oneshot::channel::<()>();
        let (begin, started) = oneshot::channel::<()>();
        let names = || -> Vec<&str> {
            let tasks = workers.registry().tasks();
            tasks.iter().map(|task| task.name).collect()
        };
        workers.io_threads().spawn("connection", async move {
            begin.send(()).ok();
            ended.await.ok();
        });
        workers.spawn("endless", Box::pin(std::future::pending()));
        started.await.unwrap();
        assert_eq!(names(), ["connection", "endless"]);
        assert_eq!(workers.registry().tasks()[0].polls, 1);
        end.send(()).unwrap();
        while names() != ["endless"] {
            tokio::task::yield_now().await;
        }
        workers.stop().await;
        assert_eq!(names(), [""; 0]);
    }
}
