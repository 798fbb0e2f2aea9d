//! Merges defaults, file, environment variables and flags into a validated [`Config`].
//!
//! The file is parsed into a [`Config`] first, so that errors in it have a line and a column. Then the *overrides*,
//! which are the values from variables and flags, replace fields by path (such as `server.grpc.port`), and the result
//! is parsed again. Overrides are thus validated like the file, and their errors name the variable or flag.

use std::{collections::BTreeMap, path::PathBuf};

use super::{
    check,
    environment::{self, FILE_VARIABLE},
    error::{ConfigError, Origin, Problem},
    fields::{Config, LinkKind},
    file::ConfigFile,
    otel,
    overrides::{self, EnvironmentValues, Override},
    reference, unknown_variables,
};

/// Sources of values, apart from the defaults.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// Path of the configuration file. If `None`, the path in `SHARD_CACHE_CONFIG` is used, if that variable is set.
    pub file: Option<PathBuf>,
    /// Environment variables by name. Only those that begin with `SHARD_CACHE_` or `OTEL_` are used.
    pub environment: BTreeMap<String, String>,
    /// Flags, in the order of the command line.
    pub flags: Vec<Override>,
}

/// A validated configuration, and the origins of its values.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub config: Config,
    /// Origin of each value, by path. Fields that are missing here have their defaults.
    pub origins: BTreeMap<String, Origin>,
    /// Warnings about ignored variables, and about values that look like mistakes.
    pub ignored: Vec<Problem>,
}

/// Loads a configuration with the environment variables of this process.
pub fn load_system(file: Option<PathBuf>, flags: Vec<Override>) -> Result<Loaded, ConfigError> {
    load(Sources {
        file,
        environment: environment::variables(),
        flags,
    })
}

/// Loads and validates a configuration. Precedence: defaults < file < environment < flags.
///
/// # Errors
/// A [`ConfigError`] with the origin (file position, variable or flag) of each problem: an unreadable file, the first
/// syntax error in it, unknown fields, invalid values, and violated rules between fields.
pub fn load(sources: Sources) -> Result<Loaded, ConfigError> {
    let file = sources.file().map(|file| ConfigFile::read(&file));
    merge_sources(file.transpose()?, sources.environment, sources.flags)
}

/// Loads a configuration from the text of a file.
pub fn of_text(text: &str) -> Result<Config, ConfigError> {
    let file = ConfigFile::parse(&PathBuf::from("text"), text.to_owned())?;
    Ok(merge_sources(Some(file), BTreeMap::new(), Vec::new())?.config)
}

impl Sources {
    /// Path of the configuration file, if one is set.
    pub(super) fn file(&self) -> Option<PathBuf> {
        let named = self.environment.get(FILE_VARIABLE).map(PathBuf::from);
        let is_named = |file: &PathBuf| !file.as_os_str().is_empty();
        self.file
            .clone()
            .filter(is_named)
            .or(named)
            .filter(is_named)
    }
}

/// Applies environment variables and flags to the values of a file.
fn merge_sources(
    file: Option<ConfigFile>,
    variables: BTreeMap<String, String>,
    flags: Vec<Override>,
) -> Result<Loaded, ConfigError> {
    let variables = environment::relevant(variables);
    let base = file.as_ref().map(|file| file.config.clone());
    let base = base.unwrap_or_default();
    let EnvironmentValues {
        mut overrides,
        mut ignored,
        ..
    } = otel::of_environment(&variables, &base);
    let ours = overrides::of_environment(&variables);
    for problems in [ours.problems, overrides::unknown_fields(&flags)] {
        if !problems.is_empty() {
            return Err(ConfigError { problems });
        }
    }
    overrides.extend(ours.overrides);
    ignored.extend(ours.ignored);
    overrides.extend(flags);
    let layers = Layers { file, overrides };
    let config = layers.merge(base)?;
    layers.check(&config)?;
    let is_set = |path: &str| layers.origin(path) != Origin::Default;
    ignored.extend(unknown_variables::client_variables(&variables, is_set));
    ignored.extend(layers.file.iter().flat_map(ConfigFile::suspicions));
    ignored.extend(layers.without_effect(&config));
    Ok(Loaded {
        config,
        origins: layers.origins(),
        ignored,
    })
}

struct Layers {
    file: Option<ConfigFile>,
    overrides: Vec<Override>,
}

impl Layers {
    /// Applies the overrides to the values of the file.
    fn merge(&self, base: Config) -> Result<Config, ConfigError> {
        if self.overrides.is_empty() {
            return Ok(base);
        }
        let defaults = Config::default().to_value();
        let mut tree = base.to_value();
        for value in &self.overrides {
            overrides::apply(&mut tree, &defaults, value);
        }
        serde_path_to_error::deserialize(&tree).map_err(|error| {
            let path = error.path().to_string();
            let path = path.split('[').next().unwrap_or_default();
            self.problem(path, error.inner().to_string()).into()
        })
    }

    fn check(&self, config: &Config) -> Result<(), ConfigError> {
        let mut problems: Vec<_> = check::check(config)
            .into_iter()
            .map(|violation| self.problem(&violation.path, violation.message))
            .collect();
        if problems.is_empty() {
            return Ok(());
        }
        if let Some(file) = &self.file {
            problems
                .iter_mut()
                .for_each(|problem| file.explain(problem));
        }
        Err(ConfigError { problems })
    }

    /// Returns a warning if `server.peer.link` is not `frames`. The values `stream` and `unary` are accepted so that
    /// existing configurations stay valid, but have no effect.
    fn without_effect(&self, config: &Config) -> Option<Problem> {
        let message = "this setting has no effect: links to other nodes always use frames over TCP";
        (config.server.peer.link != LinkKind::Frames)
            .then(|| self.problem("server.peer.link", message))
    }

    fn origin(&self, path: &str) -> Origin {
        let overridden = self.overrides.iter().rev().find(|value| value.path == path);
        overridden
            .map(|value| value.origin.clone())
            .or_else(|| self.file.as_ref().and_then(|file| file.origin(path)))
            .unwrap_or(Origin::Default)
    }

    /// A problem with the value of a field.
    fn problem(&self, path: &str, message: impl Into<String>) -> Problem {
        let mut problem = Problem::new(self.origin(path), message);
        if let (Some(file), Some((line, _))) = (&self.file, problem.position()) {
            problem.line_text = file.line(line);
        }
        problem.path = Some(path.to_owned());
        problem
    }

    fn origins(&self) -> BTreeMap<String, Origin> {
        reference::fields()
            .map(|path| (path.to_owned(), self.origin(path)))
            .filter(|(_, origin)| *origin != Origin::Default)
            .collect()
    }
}

#[cfg(test)]
#[path = "load_tests.rs"]
mod tests;
