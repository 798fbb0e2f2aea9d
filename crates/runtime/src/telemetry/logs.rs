//! Logging to standard error: as text on a terminal, otherwise as JSON. Logging never blocks on a slow reader: see
//! [`super::log_queue`].

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    fmt,
    io::{self, IsTerminal as _, Write as _},
    panic::PanicHookInfo,
    sync::{LazyLock, OnceLock},
    thread,
    time::Duration,
};

use prometheus_client::metrics::counter::Counter;

use thiserror::Error;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::{
    EnvFilter, Layer as _,
    filter::LevelFilter,
    fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter, format::Writer},
    layer::SubscriberExt as _,
    registry::LookupSpan,
    reload,
    util::SubscriberInitExt as _,
};

use super::{
    journal::with_priority, log_queue::LogQueue, log_targets::with_present_names, recent_logs,
    traces,
};
use crate::config::LogFormat;

/// How long a process waits for its last log lines to be written before it exits.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Why logging could not be set up or changed. Nothing has changed.
#[derive(Debug, Error)]
pub enum LogsError {
    #[error(
        "`{filter}` is not a log filter: {reason}; expected error, warn, info, debug, trace, off, or \
         directives such as info,shard_cache=debug"
    )]
    Filter { filter: String, reason: String },
    #[error("logging is already set up")]
    AlreadySet,
    #[error("the log thread could not be started: {0}")]
    Thread(#[from] io::Error),
    /// [`init`] has not been called, or another component has set up logging.
    #[error("logging was not set up by this node")]
    NotSet,
}

/// Replaces the log filter.
type Reload = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

/// The handle for [`set_filter`]. It is global, because logging is global to the process.
static RELOAD: OnceLock<Reload> = OnceLock::new();

static LINES: LazyLock<LogQueue> = LazyLock::new(LogQueue::default);

/// The counter of dropped log lines, for the metrics.
pub fn dropped() -> Counter {
    LINES.dropped()
}

/// Sets up logging for this process, including panics. `filter` is a level or a list of directives.
///
/// If `filter` is just `debug` or `trace`, this level applies to shard-cache only. Libraries stay at `info`, because
/// HTTP/2 alone logs several lines per request. Use directives to change the level of a library.
///
/// # Errors
/// See [`LogsError`].
pub fn init(filter: &str, format: LogFormat) -> Result<(), LogsError> {
    let filter = parse(filter)?;
    if RELOAD.get().is_some() {
        return Err(LogsError::AlreadySet);
    }
    LINES.start(io::stderr(), |lines| {
        tracing::warn!(
            lines,
            "log lines were dropped because stderr was not read in time or could not be written"
        );
    })?;
    let terminal = io::stderr().is_terminal();
    let (filter, handle) = reload::Layer::new(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(Lines);
    let lines = match (format, terminal) {
        (LogFormat::Json, _) | (LogFormat::Auto, false) => lines
            .json()
            .flatten_event(true)
            .with_span_list(false)
            .map_event_format(WithNodeName)
            .boxed(),
        (LogFormat::Pretty | LogFormat::Auto, true) => lines.map_event_format(WithNodeName).boxed(),
        (LogFormat::Pretty, false) => lines
            .with_ansi(false)
            .map_event_format(WithNodeName)
            .boxed(),
    };
    let set = tracing_subscriber::registry().with(filter).with(lines);
    set.try_init().map_err(|_| LogsError::AlreadySet)?;
    let reload = move |filter| handle.reload(filter);
    RELOAD
        .set(Box::new(reload))
        .map_err(|_| LogsError::AlreadySet)?;
    std::panic::set_hook(Box::new(log_panic));
    Ok(())
}

/// Logs a panic without blocking. If the log filter disables errors, writes the panic as plain text, like the default
/// panic hook.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    let backtrace = Backtrace::capture();
    if !tracing::enabled!(Level::ERROR) {
        let text = format!("thread '{thread}' {panic}\n{backtrace}");
        write_line(Level::ERROR, &text);
    } else if backtrace.status() == BacktraceStatus::Captured {
        tracing::error!(thread, %backtrace, "{panic}");
    } else {
        tracing::error!(thread, "{panic}");
    }
}

/// Writes a preformatted line to standard error. Uses the queue of log lines if logging is set up, so that the call
/// does not block.
pub fn write_line(level: Level, text: &str) {
    let text = format!("{text}\n");
    let text = with_priority(level, &text);
    if RELOAD.get().is_some() {
        LINES.push(text.as_bytes());
    } else {
        // If standard error is closed, the error cannot be reported.
        let _ = io::stderr().lock().write_all(text.as_bytes());
    }
}

/// Creates the writers for log events.
struct Lines;

/// The writer for one log event.
struct Line {
    level: Level,
    /// Whether the line also goes to [`recent_logs`].
    is_kept: bool,
}

impl MakeWriter<'_> for Lines {
    type Writer = Line;

    fn make_writer(&self) -> Line {
        Line {
            level: Level::INFO,
            is_kept: false,
        }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Line {
        Line {
            level: *event.level(),
            is_kept: recent_logs::is_kept(event),
        }
    }
}

/// The `tracing` subscriber passes a whole event to each call of `write`, so an event becomes one entry of the queue.
impl io::Write for Line {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        LINES.push(with_priority(self.level, &text).as_bytes());
        if self.is_kept {
            recent_logs::add(event);
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits up to a second until the last lines are written. Call this before the process exits.
pub fn flush() {
    LINES.flush(FLUSH_TIMEOUT);
}

/// The node's name, escaped for text lines and for JSON lines.
struct NodeName {
    text: String,
    json: String,
}

/// The name of the node that this process runs.
static NODE: OnceLock<NodeName> = OnceLock::new();

/// Adds the node's name to all log lines from now on. Only the first call has an effect.
pub fn name_node(name: &str) {
    let name = NodeName {
        text: name.escape_debug().to_string(),
        json: serde_json::Value::from(name).to_string(),
    };
    NODE.get_or_init(|| name);
}

/// Changes the log filter. See [`init`] for its syntax.
///
/// # Errors
/// The filter is invalid, or logging was not set up by [`init`]. Nothing has changed.
pub fn set_filter(filter: &str) -> Result<(), LogsError> {
    let filter = parse(filter)?;
    let reload = RELOAD.get().ok_or(LogsError::NotSet)?;
    reload(filter).map_err(|_gone| LogsError::NotSet)
}

/// Wraps a log format, and adds the node's name to its lines. Lines of a sampled request also get its trace and span
/// ids. These fields come first in JSON lines, and last in text lines.
struct WithNodeName<F>(F);

impl<S, N, F> FormatEvent<S, N> for WithNodeName<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        // Coloured lines omit the node's name. They go to a terminal, whose user knows which node is running there.
        let node = NODE.get().filter(|_| !writer.has_ansi_escapes());
        let ids = traces::current();
        if node.is_none() && ids.is_none() {
            return self.0.format_event(context, writer, event);
        }
        let mut line = String::new();
        self.0
            .format_event(context, Writer::new(&mut line), event)?;
        match line.strip_prefix('{') {
            Some(rest) => {
                writer.write_char('{')?;
                if let Some((trace_id, span_id)) = ids {
                    write!(writer, r#""trace_id":"{trace_id}","span_id":"{span_id}","#)?;
                }
                if let Some(NodeName { json, .. }) = node {
                    write!(writer, r#""node":{json},"#)?;
                }
                writer.write_str(rest)
            }
            // The line is in the text format. The fields go at the end, so that the line still begins with the time.
            None => {
                writer.write_str(line.trim_end())?;
                if let Some(NodeName { text, .. }) = node {
                    write!(writer, " node={text}")?;
                }
                if let Some((trace_id, span_id)) = ids {
                    write!(writer, " trace_id={trace_id} span_id={span_id}")?;
                }
                writeln!(writer)
            }
        }
    }
}

fn parse(filter: &str) -> Result<EnvFilter, LogsError> {
    let refused = |reason: String| LogsError::Filter {
        filter: filter.to_owned(),
        reason,
    };
    // Only a list of directives goes to `EnvFilter` unchecked. A single word must be a known level, because `EnvFilter`
    // would interpret a misspelt level as the name of a module, and enable all levels of that module.
    if filter.contains(['=', ',', '[']) {
        return EnvFilter::try_new(with_present_names(filter))
            .map_err(|error| refused(error.to_string()));
    }
    let Ok(level) = filter.parse::<LevelFilter>() else {
        return Err(refused("unknown level".to_owned()));
    };
    let libraries = level.min(LevelFilter::INFO);
    EnvFilter::try_new(format!("{libraries},shard_cache={level}"))
        .map_err(|error| refused(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use opentelemetry::{
        Context, SpanId, TraceFlags, TraceId,
        trace::{SpanContext, TraceContextExt as _, TraceState},
    };

    use super::*;

    /// A writer that stores its input.
    #[derive(Clone, Default)]
    struct CapturedOutput(Arc<Mutex<Vec<u8>>>);

    impl io::Write for CapturedOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Logs one line outside of a sampled request, and one inside.
    fn two_lines(subscriber: impl Subscriber + Send + Sync, kept: &CapturedOutput) -> [String; 2] {
        let ids = SpanContext::new(
            TraceId::from_bytes([0xab; 16]),
            SpanId::from_bytes([0xcd; 8]),
            TraceFlags::SAMPLED,
            false,
            TraceState::default(),
        );
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(slot = 7, "outside");
            let context = Context::new().with_remote_span_context(ids);
            let _attached = context.attach();
            tracing::info!(slot = 8, "inside");
        });
        let text = String::from_utf8(kept.0.lock().unwrap().clone()).unwrap();
        let lines: Vec<_> = text.lines().map(str::to_owned).collect();
        lines.try_into().expect("one line per event")
    }

    #[test]
    fn json_lines_of_a_sampled_request_begin_with_its_ids() {
        let kept = CapturedOutput::default();
        let writer = kept.clone();
        let lines = tracing_subscriber::fmt().with_writer(move || writer.clone());
        let lines = lines.json().flatten_event(true).with_span_list(false);
        let [outside, inside] = two_lines(lines.map_event_format(WithNodeName).finish(), &kept);
        let outside: serde_json::Value = serde_json::from_str(&outside).unwrap();
        let inside: serde_json::Value = serde_json::from_str(&inside).unwrap();
        assert!(outside.get("trace_id").is_none(), "{outside}");
        assert_eq!(inside["trace_id"], "ab".repeat(16));
        assert_eq!(inside["span_id"], "cd".repeat(8));
        assert_eq!(
            (&inside["slot"], &inside["message"]),
            (&8.into(), &"inside".into())
        );
    }

    #[test]
    fn text_lines_of_a_sampled_request_end_with_its_ids() {
        let kept = CapturedOutput::default();
        let writer = kept.clone();
        let lines = tracing_subscriber::fmt().with_writer(move || writer.clone());
        let lines = lines.with_ansi(false).map_event_format(WithNodeName);
        let [outside, inside] = two_lines(lines.finish(), &kept);
        assert!(outside.ends_with("outside slot=7"), "{outside}");
        let end = format!(
            "slot=8 trace_id={} span_id={}",
            "ab".repeat(16),
            "cd".repeat(8)
        );
        assert!(inside.ends_with(&end), "{inside}");
    }

    #[test]
    fn accepts_levels_and_directives() {
        for filter in [
            "debug",
            "INFO",
            "off",
            "info,shard_cache=debug",
            "warn,foca[probe]=trace",
        ] {
            assert!(parse(filter).is_ok(), "{filter}");
        }
    }

    #[test]
    fn debug_and_trace_do_not_apply_to_libraries() {
        let shown = |filter| parse(filter).expect("a level").to_string();
        assert_eq!(shown("debug"), "shard_cache=debug,info");
        assert_eq!(shown("warn"), "shard_cache=warn,warn");
    }

    #[test]
    fn module_names_are_translated_and_errors_quote_them_unchanged() {
        let shown = parse("info,shard_cache::hints=debug").expect("directives");
        let present = "shard_cache_replication::hints=debug";
        assert!(shown.to_string().contains(present), "{shown}");
        let refused = parse("shard_cache::hints=loud").expect_err("no level");
        assert!(!refused.to_string().contains("replication"), "{refused}");
    }

    #[test]
    fn the_error_for_a_misspelt_level_lists_the_levels() {
        let refused = parse("inof").expect_err("no level");
        assert!(
            refused.to_string().contains("expected error, warn, info"),
            "{refused}"
        );
        assert!(parse("shard_cache=loud").is_err());
    }
}
