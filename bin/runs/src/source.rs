//! The options that describe a run, and how a seed or a file becomes a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use trialog_base::config::effective::is_effective;
use trialog_base::config::{broker_key, properties, table, unknown};
use trialog_client::properties::{Override, text};
use trialog_core::mutant::Mutant;
use trialog_seeds::{Strict, ViolationRecord, printable_lines, warn};
use trialog_sim::faults::Fault;
use trialog_sim::plan::{self, Expect, Incident, Load, PlanError, Properties, SavedFailure};
use trialog_sim::{Nanos, Plan, Report, Template};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::quoted;

use super::Span;

/// The parameters of a run that the user sets. The others are drawn from the seed.
#[derive(clap::Args, Clone, Default)]
#[command(next_help_heading = "What to simulate")]
pub struct Source {
    /// Number of nodes, 1 to 7. With 1 or 3, each is both broker and controller; otherwise the seed picks the roles. Default: 1, or as many as the replication factors need.
    #[arg(long, value_parser = super::nodes)]
    nodes: Option<usize>,
    /// Simulated time during which faults are injected. Default: 60s.
    #[arg(long)]
    duration: Option<Span>,
    /// Inject only these kinds or families of fault, separated by commas. `sim faults` lists them.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = selection)]
    faults: Vec<String>,
    /// Inject neither these kinds or families, nor the faults that involve them.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = selection)]
    without: Vec<String>,
    /// Give all nodes the settings of this server.properties.
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set a broker property, or `acks` for the producers. Repeatable.
    #[arg(short = 'X', value_name = "NAME=VALUE")]
    overrides: Vec<Override>,
    /// A plan in JSON. The seed draws what it leaves out.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// One of the incidents of `sim risk`, instead of a plan.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["plan", "nodes", "duration", "faults"])]
    incident: Option<Incident>,
    /// Run the incident without its groups and transactions.
    #[arg(long, requires = "incident")]
    records_only: bool,
    /// Fail if an acknowledged record is lost, even where the configuration permits it.
    #[arg(long, value_parser = ["no-loss"])]
    expect: Option<String>,
    /// Enable a known bug. `sim mutants --list` lists them.
    #[arg(long, value_name = "NAME", value_parser = mutant)]
    mutant: Option<Mutant>,
    #[command(flatten)]
    strict: Strict,
}

/// Draws the plans of a [`Source`] whose files have been read.
pub struct Planner {
    source: Source,
    template: Template,
    /// The configuration file sets `broker.rack`.
    has_racks: bool,
    /// The seed in the plan file.
    pub seed: Option<u64>,
}

/// A plan, and the command that replays it.
pub struct Loaded {
    /// The plan.
    pub plan: Plan,
    /// The command line.
    pub replay: String,
    /// How many faults of each kind the user has requested by name.
    requested: BTreeMap<Fault, u64>,
}

impl Source {
    /// The options of an incident with this configuration.
    pub fn of_incident(
        incident: Incident,
        config: Option<&Path>,
        overrides: &[Override],
        load: Load,
        strict: Strict,
    ) -> Source {
        Source {
            strict,
            incident: Some(incident),
            records_only: load == Load::Records,
            config: config.map(Path::to_owned),
            overrides: overrides.to_vec(),
            ..Source::default()
        }
    }

    /// The options `--nodes`, `-X`, `--mutant` and `--strict`.
    pub fn of_nodes(
        nodes: usize,
        duration: Span,
        overrides: Vec<Override>,
        mutant: Option<Mutant>,
        strict: Strict,
    ) -> Source {
        Source {
            strict,
            duration: Some(duration),
            nodes: Some(nodes),
            overrides,
            mutant,
            ..Source::default()
        }
    }

    /// Reads the files.
    pub fn planner(&self) -> Result<Planner, Failure> {
        let kinds = |names: &[String]| -> BTreeSet<Fault> {
            names
                .iter()
                .flat_map(|name| Fault::select(name))
                .flatten()
                .collect()
        };
        let document = self.plan.as_deref().map(|path| {
            read_text(path)?
                .parse()
                .map_err(|error| self.invalid(&error))
        });
        let config = self
            .config
            .as_deref()
            .map(|path| read_config(path, self.incident.is_some()));
        let (config, has_racks) = config.transpose()?.unzip();
        let template = Template {
            document: document.transpose()?.unwrap_or_default(),
            nodes: self.nodes,
            duration: self.duration.map(|span| Nanos(span.nanos())),
            mutant: self.mutant,
            expect: self.expect.as_ref().map(|_| Expect::NoLoss),
            strictness: self.strict.strictness(),
            config,
            overrides: self.overridden_properties(),
            only: (!self.faults.is_empty()).then(|| kinds(&self.faults)),
            without: kinds(&self.without),
        };
        let seed = template.seed().map_err(|error| self.invalid(&error))?;
        let planner = Planner {
            source: self.clone(),
            template,
            has_racks: has_racks == Some(true),
            seed,
        };
        Ok(match self.incident {
            Some(incident) => planner.with_incident(incident),
            None => planner,
        })
    }

    /// The plan of a `SEED|PLAN` argument. A plan file without a seed gets seed 1.
    pub fn open(&self, what: &str) -> Result<Loaded, Failure> {
        let (planner, loaded) = match (what.parse(), &self.plan) {
            (Ok(seed), _) => {
                let planner = self.planner()?;
                let loaded = planner.draw(seed)?;
                (planner, loaded)
            }
            (Err(_), _) if self.incident.is_some() => {
                return Err(Failure::usage(format!(
                    "with --incident, `{what}` must be a seed"
                )));
            }
            (Err(_), Some(_)) => {
                return Err(Failure::usage(format!(
                    "with --plan, `{what}` must be a seed"
                )));
            }
            (Err(_), None) => {
                let planner = Source {
                    plan: Some(plan_path(what)),
                    ..self.clone()
                }
                .planner()?;
                let loaded = Loaded {
                    replay: self.replay_command(what),
                    ..planner.draw(planner.seed.unwrap_or(1))?
                };
                (planner, loaded)
            }
        };
        planner.warn_of_ineffective_settings(&loaded.plan);
        Ok(loaded)
    }

    /// These options as they are typed, each with a leading space. `--strict` is not among them,
    /// because it changes nothing before the first suspicion.
    pub fn flags(&self) -> String {
        let list = |names: &[String]| (!names.is_empty()).then(|| names.join(","));
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let flags = [
            (
                "--duration",
                self.duration.map(|span| format!("{}ms", span.ms)),
            ),
            ("--nodes", self.nodes.map(|nodes| nodes.to_string())),
            (
                "--mutant",
                self.mutant.map(|mutant| mutant.name().to_owned()),
            ),
            ("--plan", path(&self.plan)),
            (
                "--incident",
                self.incident.map(|incident| incident.name().to_owned()),
            ),
            ("--faults", list(&self.faults)),
            ("--without", list(&self.without)),
            ("--expect", self.expect.clone()),
            ("-c", path(&self.config)),
        ];
        let overrides = self
            .overrides
            .iter()
            .map(|flag| ("-X", Some(flag.to_string())));
        flags
            .into_iter()
            .chain(overrides)
            .filter_map(|(flag, value)| Some(format!(" {flag} {}", quoted(&value?))))
            .chain(self.records_only.then(|| " --records-only".to_owned()))
            .collect()
    }

    fn overridden_properties(&self) -> Properties {
        self.overrides
            .iter()
            .map(|flag| (flag.name().to_owned(), flag.value().to_owned()))
            .collect()
    }

    fn replay_command(&self, what: &str) -> String {
        format!("trialog sim replay {}{}", quoted(what), self.flags())
    }

    fn invalid(&self, error: &PlanError) -> Failure {
        match &self.plan {
            Some(path) => Failure::config(format_args!("invalid plan {}: {error}", path.display())),
            None => Failure::config(format_args!("invalid settings: {error}")),
        }
    }
}

impl Planner {
    /// The same settings in this incident.
    pub fn with_incident(&self, incident: Incident) -> Planner {
        let mut properties = self.template.config.clone().unwrap_or_default();
        // The template may have the compressed property of a previous incident.
        let mut overrides = self.source.overridden_properties();
        properties.extend(overrides.clone());
        overrides.extend(incident.compressed_property(&properties));
        let load = if self.source.records_only {
            Load::Records
        } else {
            overrides.extend(Incident::state_partitions());
            Load::RecordsAndCommits
        };
        Planner {
            source: Source {
                incident: Some(incident),
                ..self.source.clone()
            },
            template: Template {
                document: incident.document(&properties, self.has_racks, load),
                overrides,
                ..self.template.clone()
            },
            ..*self
        }
    }

    /// The plan of a seed.
    pub fn draw(&self, seed: u64) -> Result<Loaded, Failure> {
        let plan = self
            .template
            .draw(seed)
            .map_err(|error| self.source.invalid(&error))?;
        let mut requested = self.template.named_faults();
        for kind in self
            .source
            .faults
            .iter()
            .filter_map(|name| name.parse().ok())
        {
            requested.entry(kind).or_insert(1);
        }
        Ok(Loaded {
            plan,
            replay: self.source.replay_command(&seed.to_string()),
            requested,
        })
    }

    /// Reports on stderr what the user has set, but a run of `plan` will not do.
    pub fn warn_of_ineffective_settings(&self, plan: &Plan) {
        let configs = plan.topics.iter().flat_map(|topic| topic.configs.keys());
        warn_of_ineffective_properties(plan.properties.keys().chain(configs));
        self.template
            .shortened_faults(plan)
            .into_iter()
            .for_each(warn);
    }
}

impl Loaded {
    /// Writes `plan` with the failure that `report` shows.
    pub fn save(mut plan: Plan, report: &Report, path: &Path) -> Result<Loaded, Failure> {
        plan::RELEASE.clone_into(&mut plan.release);
        plan.failure = failure_of(report);
        let directory = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        directory
            .and_then(|()| std::fs::write(path, plan.to_json()))
            .map_err(|error| unwritable(path, &error))?;
        Ok(Loaded {
            plan,
            replay: Source::default().replay_command(&path.display().to_string()),
            requested: BTreeMap::new(),
        })
    }

    /// Reports on stderr a suspicion, and how the run differs from its plan: skipped faults, or
    /// another result than the saved failure.
    pub fn compare(&self, report: &Report) {
        if report.violation.is_none() {
            self.warn_of_skipped_faults(|kind| report.faults.get(kind).copied().unwrap_or(0));
        }
        if let Some(suspicion) = &report.suspicion {
            let record = ViolationRecord::new(suspicion, self.replay.clone());
            exit::say(printable_lines(&record.as_suspicion()));
        }
        let Some(saved) = &self.plan.failure else {
            return;
        };
        let change = match failure_of(report) {
            Some(failure) if failure.hash == saved.hash && failure.invariant == saved.invariant => {
                return;
            }
            Some(failure) if failure.invariant == saved.invariant => {
                "still fails, but the run differs".to_owned()
            }
            Some(failure) => format!("now violates {} instead", failure.invariant),
            None if report.suspicion.is_some() => "fails only with --strict".to_owned(),
            None => "no longer fails".to_owned(),
        };
        warn(format_args!(
            "the plan {change}: it violated {} at {} ms in release {}, and this is release {}. Any change shifts the timing; to try other timings, use `sim run --plan FILE --seeds 1..100`.",
            saved.invariant,
            saved.at_ms,
            self.plan.release,
            plan::RELEASE
        ));
    }

    /// Reports on stderr the requested faults that had no effect. `injected` gives a kind's highest count in a run.
    pub fn warn_of_skipped_faults(&self, injected: impl Fn(&str) -> u64) {
        for (kind, &count) in &self.requested {
            let share = match injected(kind.name()) {
                0 => format!("no {kind} fault"),
                done if done < count => format!("only {done} of {count} {kind} faults"),
                _ => continue,
            };
            warn(format_args!(
                "{share} took effect: a seed may draw none, and a fault is skipped if it finds no target, such as a leader or a running node"
            ));
        }
    }
}

/// Reports on stderr the properties that Trialog ignores.
pub fn warn_of_ineffective_properties<'a>(names: impl Iterator<Item = &'a String>) {
    let names: BTreeSet<&str> = names
        .map(String::as_str)
        .filter(|name| !is_effective(name))
        .collect();
    if !names.is_empty() {
        warn(format_args!(
            "these properties have no effect in Trialog: {}",
            Vec::from_iter(names).join(", ")
        ));
    }
}

/// Is the argument a seed or a plan, rather than a recording?
pub fn is_simulation(what: &str) -> bool {
    use std::io::Read;
    let path = plan_path(what);
    let mut start = Vec::new();
    let is_read = path.is_file()
        && std::fs::File::open(&path)
            .and_then(|file| file.take(256).read_to_end(&mut start))
            .is_ok();
    let is_json =
        is_read && text::decode(&start).is_ok_and(|text| text.trim_start().starts_with(['{', '/']));
    what.parse::<u64>().is_ok()
        || is_json
        || path
            .extension()
            .is_some_and(|extension| extension == "json")
}

/// The file that marks the directory of a chaos run.
pub(crate) const CHAOS_INDEX: &str = "run.json";

/// The plan in a directory that `--out` made, or else the path itself. The `plan.json` of a chaos
/// run is not a plan for the simulator.
pub fn plan_path(what: &str) -> PathBuf {
    Some(Path::new(what).join("plan.json"))
        .filter(|path| path.is_file() && !path.with_file_name(CHAOS_INDEX).is_file())
        .unwrap_or_else(|| what.into())
}

/// The mutant of this name.
pub fn mutant(name: &str) -> Result<Mutant, String> {
    let known = trialog_sim::mutants::all().find(|mutant| mutant.name() == name);
    known
        .ok_or_else(|| "unknown mutant; `trialog sim mutants --list` prints their names".to_owned())
}

/// Accepts a kind or family of fault.
pub fn selection(name: &str) -> Result<String, String> {
    Fault::select(name.trim()).map(|_| name.trim().to_owned())
}

/// Reads a text file in any encoding that editors use.
pub fn read_text(path: &Path) -> Result<String, Failure> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string());
    let text = bytes.and_then(|bytes| text::decode(&bytes).map_err(str::to_owned));
    text.map_err(|why| Failure::config(format_args!("cannot read {}: {why}", path.display())))
}

/// The failure to write a file.
pub fn unwritable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::failed(format_args!("cannot write {}: {error}", path.display()))
}

/// The properties of a server.properties that apply to every simulated node. The others are reported.
///
/// With `uses_racks`, also returns whether the file sets `broker.rack`.
pub fn read_config(path: &Path, uses_racks: bool) -> Result<(Properties, bool), Failure> {
    let file = path.display();
    let entries = properties::entries(&read_text(path)?)
        .map_err(|error| Failure::config(format_args!("{file}, line {}: {error}", error.line)))?;
    let (mut shared, mut replaced) = (Properties::new(), Vec::new());
    let mut has_racks = false;
    for entry in entries {
        if uses_racks && entry.name == broker_key::BROKER_RACK.name {
            has_racks = !entry.value.trim().is_empty();
        } else if plan::is_node_specific(&entry.name) {
            replaced.push(entry.name);
        } else if let Some(row) = table::position(&table::BROKER, &entry.name) {
            table::BROKER[row].parse(&entry.value).map_err(|error| {
                Failure::config(format_args!(
                    "{file}, line {}: {}",
                    entry.line, error.message
                ))
            })?;
            shared.insert(entry.name, entry.value.trim().to_owned());
        } else {
            warn(format_args!(
                "{file}, line {}: {}",
                entry.line,
                unknown::warning(&entry.name)
            ));
        }
    }
    if !replaced.is_empty() {
        warn(format_args!(
            "{file}: the simulator does not use {}",
            replaced.join(", ")
        ));
    }
    Ok((shared, has_racks))
}

fn failure_of(report: &Report) -> Option<SavedFailure> {
    report.violation.as_ref().map(|violation| SavedFailure {
        invariant: violation.invariant.name().to_owned(),
        at_ms: violation.at / 1_000_000,
        message: violation.message.clone(),
        hash: format!("{:016x}", report.hash),
    })
}
