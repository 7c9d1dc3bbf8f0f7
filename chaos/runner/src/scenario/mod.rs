//! Scenarios: files of Chaos Mesh objects whose annotations define the variants to run and the bounds to check.
//!
//! ```text
//! chaos/scenarios/*.yaml ─► objects, annotations ─► one scenario, and one more for each other load, moment, shape or subset
//! ```

mod chaos_mesh;
mod during;
mod enums;
pub mod object;
#[cfg(test)]
mod tests;

use std::ffi::OsStr;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_types::ConfigDuration;
use bloodraven_types::enums::{Durability, EmergencyPhase, Outcome as FailoverOutcome};
use bloodraven_types::group::SidecarSpec;

pub use during::Activity;
pub use enums::{Load, RunKind, Shape};
use object::{Fault, IoAction, Object};

/// The scenario directory.
pub(crate) const SCENARIO_DIR: &str = "chaos/scenarios";
/// The prefix of all scenario annotations.
const ANNOTATION_PREFIX: &str = "chaos.bloodraven.shipstream.io/";
/// Annotations of each object.
const OBJECT_ANNOTATIONS: [&str; 3] = ["breaks", "after", "away"];
/// Annotations of a file's first object, which apply to the whole file.
const FILE_ANNOTATIONS: [&str; 16] = [
    "overlap",
    "gone",
    "stolen",
    "without-a-writer",
    "without-a-writer-at-rest",
    "without-a-writer-at-least",
    "whole-again",
    "runs-end",
    "primary-stays",
    "loads",
    "during",
    "shapes",
    "subsets",
    "harmless",
    "matrix",
    "durability",
];

/// How long a scenario continues after an instantaneous fault.
const INSTANT_FAULT_DURATION: Duration = Duration::from_secs(2);
/// The write outage allowed with a healthy primary on a busy machine.
const HEALTHY_OUTAGE_LIMIT: Duration = Duration::from_secs(5);
/// The additional time for which commits wait for silent replicas, before the primary runs alone.
const SILENT_REPLICA_ALLOWANCE: Duration = Duration::from_secs(3);

/// The set of scenarios to generate from the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Set {
    /// Each file as written, and with one parameter varied at a time.
    Catalogue,
    /// Two parameters varied at a time: shape and phase, or subset and load or shape.
    Matrix,
}

/// One runnable scenario.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The file name, followed by the parameters that differ from the file's defaults.
    pub name: String,
    /// The faults to inject.
    pub objects: Vec<Object>,
    /// Additional load on the primary.
    pub load: Load,
    /// The group's activity when the fault is injected.
    pub during: Activity,
    /// The variant of the fault.
    pub shape: Shape,
    /// The group's `spec.durability`. `None` is the default.
    pub durability: Option<Durability>,
    /// The bounds to check.
    pub bounds: Bounds,
}

/// The bounds that a scenario must meet. The write counts apply only if data loss is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// How long two sites may accept writes at once.
    pub overlap: Duration,
    /// How many acknowledged writes may be gone.
    pub gone: u64,
    /// How many acknowledged writes may have lost their id to another write.
    pub stolen: u64,
    /// The maximum write outage.
    pub without_writer: Duration,
    /// The minimum write outage, for scenarios that test the fence.
    pub without_writer_at_least: Duration,
    /// The maximum time from the end of the last fault until every replica is replicating again.
    pub whole_again: Duration,
    /// The required outcome of planned failovers; `None` allows any.
    pub runs_end: Option<FailoverOutcome>,
    /// Whether no site may be promoted in place of the primary.
    pub primary_stays: bool,
}

impl Scenario {
    /// Reads every file in a directory, in name order.
    pub fn read_directory(dir: &Path) -> anyhow::Result<Vec<Self>> {
        Self::read_files(dir, Set::Catalogue)
    }

    /// Builds the matrix from the directory's files that have a `matrix` or `subsets` annotation.
    pub fn read_matrix(dir: &Path) -> anyhow::Result<Vec<Self>> {
        Self::read_files(dir, Set::Matrix)
    }

    fn read_files(dir: &Path, set: Set) -> anyhow::Result<Vec<Self>> {
        let reading = || format!("reading {}", dir.display());
        let entries: Result<Vec<_>, _> = std::fs::read_dir(dir).with_context(reading)?.collect();
        let mut files: Vec<_> = entries
            .with_context(reading)?
            .iter()
            .map(std::fs::DirEntry::path)
            .collect();
        let is_yaml = |ending: &OsStr| ending.eq_ignore_ascii_case("yaml") || ending.eq_ignore_ascii_case("yml");
        files.retain(|file| file.extension().is_some_and(is_yaml));
        files.sort();
        let mut scenarios = Vec::new();
        for file in &files {
            let reading = || format!("reading {}", file.display());
            let name = file.file_stem().and_then(|stem| stem.to_str()).with_context(reading)?;
            let text = std::fs::read_to_string(file).with_context(reading)?;
            scenarios.extend(Self::read_set(name, &text, set).with_context(reading)?);
        }
        Ok(scenarios)
    }

    /// The scenarios of one file.
    pub fn read(name: &str, text: &str) -> anyhow::Result<Vec<Self>> {
        Self::read_set(name, text, Set::Catalogue)
    }

    fn read_set(name: &str, text: &str, set: Set) -> anyhow::Result<Vec<Self>> {
        let objects = Object::read_all(text)?;
        check_annotations(&objects)?;
        let first = objects.first().context("the file contains no object")?;
        let annotated = |key: &str| annotation(first, key);
        let bounds = Bounds::of(first)?;
        let loads = enums::parse_list(annotated("loads"))?;
        let moments = enums::parse_list(annotated("during"))?;
        let shapes = enums::parse_list(annotated("shapes"))?;
        let kinds = enums::parse_list(annotated("matrix"))?;
        let durability = annotated("durability").map(parse_durability).transpose()?;
        if let Some(shape) = shapes
            .iter()
            .find(|shape| !objects.iter().any(|object| object.fault.supports_shape(**shape)))
        {
            bail!("{ANNOTATION_PREFIX}shapes: no fault in the file supports the shape {shape}");
        }
        chaos_mesh::check(&objects, &shapes)?;
        let subsets = annotated("subsets").map_or(Ok(false), parse_bool)?;
        let at_rest = annotated("without-a-writer-at-rest").map(parse_duration).transpose()?;
        let harmless = harmless_subsets(annotated("harmless"), &objects)?;
        if !subsets && !harmless.is_empty() {
            bail!("{ANNOTATION_PREFIX}harmless requires {ANNOTATION_PREFIX}subsets");
        }
        let as_written = Self {
            name: name.to_owned(),
            objects,
            load: loads.first().copied().unwrap_or_default(),
            during: moments.first().copied().unwrap_or_default(),
            shape: shapes.first().copied().unwrap_or_default(),
            durability,
            bounds,
        };
        let mut scenarios = match set {
            Set::Catalogue => as_written.all(&loads, &moments, &shapes, subsets),
            Set::Matrix if subsets => as_written.matrix_of_subsets(&loads, &shapes),
            Set::Matrix => as_written.matrix(&kinds, &shapes),
        };
        if let Some(bound) = at_rest {
            if !moments.is_empty() && !moments.contains(&Activity::Rest) {
                bail!("{ANNOTATION_PREFIX}without-a-writer-at-rest: no scenario in the file runs at rest");
            }
            // If clients should barely notice the fault, the primary is healthy and must not be replaced.
            for scenario in scenarios
                .iter_mut()
                .filter(|scenario| scenario.during == Activity::Rest)
            {
                scenario.bounds.without_writer = bound;
                scenario.bounds.primary_stays = true;
            }
        }
        scenarios
            .iter_mut()
            .for_each(|scenario| scenario.tighten_within(&harmless));
        Ok(scenarios)
    }

    /// Tightens the bounds if all faults are within one harmless subset. Scenarios with a load are exempt, because the
    /// load alone may block clients.
    fn tighten_within(&mut self, harmless: &[Vec<String>]) {
        let has_all = |subset: &Vec<String>| self.objects.iter().all(|object| subset.contains(&object.metadata.name));
        if self.load == Load::None && harmless.iter().any(has_all) {
            let allowance = self.durability.map_or(SILENT_REPLICA_ALLOWANCE, |_| Duration::ZERO);
            self.bounds.without_writer = self.bounds.without_writer.min(HEALTHY_OUTAGE_LIMIT + allowance);
            self.bounds.primary_stays = true;
        }
    }

    /// Each shape at rest and in each phase of these kinds of run.
    fn matrix(&self, kinds: &[RunKind], shapes: &[Shape]) -> Vec<Self> {
        let rest = kinds.first().map(|_| Activity::Rest);
        let phases = kinds.iter().flat_map(|kind| Activity::phases(*kind));
        let mut scenarios = Vec::new();
        for during in rest.into_iter().chain(phases) {
            let there = self.with_activity(during);
            scenarios.push(there.clone());
            scenarios.extend(shapes.iter().skip(1).map(|shape| there.with_shape(*shape)));
        }
        scenarios
    }

    /// Each subset of objects with each additional load, and in each additional shape.
    fn matrix_of_subsets(&self, loads: &[Load], shapes: &[Shape]) -> Vec<Self> {
        let mut scenarios = Vec::new();
        for subset in self.proper_subsets() {
            scenarios.extend(loads.iter().skip(1).map(|load| subset.with_load(*load)));
            scenarios.extend(shapes.iter().skip(1).map(|shape| subset.with_shape(*shape)));
        }
        scenarios
    }

    /// The scenario as written, plus one for each additional parameter value and, if requested, each subset of objects.
    fn all(&self, loads: &[Load], moments: &[Activity], shapes: &[Shape], subsets: bool) -> Vec<Self> {
        let mut scenarios = vec![self.clone()];
        scenarios.extend(loads.iter().skip(1).map(|load| self.with_load(*load)));
        for &during in moments.iter().skip(1) {
            scenarios.push(self.with_activity(during));
        }
        let other_shapes = shapes.get(1..).unwrap_or_default();
        // A cluster runs only the shape `as-written`, and not at every moment, so prefer `rest` for it.
        let can_rest = self.during != Activity::Rest && moments.contains(&Activity::Rest);
        scenarios.extend(other_shapes.iter().map(|&shape| {
            if shape == Shape::AsWritten && can_rest {
                self.with_activity(Activity::Rest).with_shape(shape)
            } else {
                self.with_shape(shape)
            }
        }));
        if subsets {
            for subset in self.proper_subsets() {
                scenarios.push(subset.clone());
                // Subsets that spare one object, which the group may still use to decide, run in every shape. Other
                // subsets additionally run only as a reset.
                let is_all_but_one = subset.objects.len() + 1 == self.objects.len();
                let is_played = |shape: &&Shape| {
                    let can_be = subset.objects.iter().any(|object| object.fault.supports_shape(**shape));
                    can_be && (is_all_but_one || **shape == Shape::Reset)
                };
                scenarios.extend(
                    other_shapes
                        .iter()
                        .filter(is_played)
                        .map(|shape| subset.with_shape(*shape)),
                );
            }
        }
        scenarios
    }

    /// Whether an emergency failover may lose acknowledged writes.
    pub fn may_lose_writes(&self) -> bool {
        match self.durability {
            Some(Durability::Async) => true,
            Some(Durability::SemiSync) | None => false,
        }
    }

    /// Whether the scenario needs per-container disks or clocks.
    pub fn needs_hardware(&self) -> bool {
        self.objects.iter().any(Object::needs_hardware)
    }

    /// Whether the scenario cuts or degrades a link.
    pub(crate) fn has_network_fault(&self) -> bool {
        let mut faults = self.objects.iter().map(|object| &object.fault);
        faults.any(|fault| matches!(fault, Fault::NetworkChaos(_)))
    }

    /// Whether the scenario fills a disk.
    pub(crate) fn fills_disk(&self) -> bool {
        let mut faults = self.objects.iter().map(|object| &object.fault);
        faults.any(|fault| matches!(fault, Fault::IoChaos(chaos) if matches!(chaos.action, IoAction::Fault)))
    }

    /// Whether the scenario saturates the machine, so that no other scenario can run in parallel.
    pub fn is_exclusive(&self) -> bool {
        let mut faults = self.objects.iter().map(|object| &object.fault);
        // Beside these consecutive failovers, two cores were too few for either group to admit a planned failover.
        self.during == Activity::Failovers(6) || faults.any(|fault| matches!(fault, Fault::StressChaos(_)))
    }

    /// Whether the scenario takes five minutes or more, which is too long for the smoke set.
    pub(crate) fn is_long(&self) -> bool {
        self.during == Activity::Failovers(24) || self.longest_fault() >= Duration::from_secs(300)
    }

    /// The duration of the longest fault.
    pub(crate) fn longest_fault(&self) -> Duration {
        let durations = self.objects.iter().flat_map(|object| object.fault_duration(self.shape));
        durations.max().unwrap_or_default()
    }

    /// Whether a server is frozen and resumed. Such a server stays writable until its sidecar, which resumes with it,
    /// fences it.
    pub fn resumes_frozen_server(&self) -> bool {
        let mut faults = self.objects.iter().map(|object| &object.fault);
        self.shape == Shape::Frozen
            && faults.any(|fault| matches!(fault, Fault::PodChaos(chaos) if chaos.targets_servers()))
    }

    /// Joins the objects' `breaks` annotations.
    pub fn breaks(&self) -> String {
        let annotated = self.objects.iter().filter_map(|object| annotation(object, "breaks"));
        annotated.collect::<Vec<_>>().join("; ")
    }

    /// Returns a copy with one parameter changed and appended to the name.
    fn with(&self, what: &dyn fmt::Display, change: impl FnOnce(&mut Self)) -> Self {
        let mut scenario = self.clone();
        scenario.name = format!("{}+{what}", self.name);
        change(&mut scenario);
        scenario
    }

    /// Returns a copy that injects the fault during another activity.
    fn with_activity(&self, during: Activity) -> Self {
        self.with(&during, |scenario| {
            scenario.during = during;
            // While commits wait for replicas, an emergency failover does not wait for the lease.
            if during == Activity::EmergencyPhase(EmergencyPhase::WaitingForLease) {
                scenario.durability = Some(Durability::Async);
                scenario.bounds.without_writer += SidecarSpec::default().lease_timeout.get();
            }
        })
    }

    /// Returns a copy with another load.
    fn with_load(&self, load: Load) -> Self {
        self.with(&load, |scenario| {
            scenario.load = load;
            // A partitioned primary whose commits wait for other sites acknowledges no writes, fenced or not.
            // Asynchronous replication makes a missing fence visible.
            scenario.durability = Some(Durability::Async);
        })
    }

    /// Returns a copy with another fault shape.
    fn with_shape(&self, shape: Shape) -> Self {
        self.with(&shape, |scenario| {
            scenario.shape = shape;
            // A reset is detected at once, so under `Async` only the wait for the lease keeps two writers apart.
            if shape == Shape::Reset {
                scenario.durability = Some(Durability::Async);
            }
        })
    }

    /// Returns a scenario for each non-empty proper subset of the objects.
    fn proper_subsets(&self) -> impl Iterator<Item = Self> + '_ {
        let all = 1_u32.checked_shl(u32::try_from(self.objects.len()).unwrap_or(u32::MAX));
        (1..all.unwrap_or(1).saturating_sub(1)).map(|choice| {
            let chosen = self
                .objects
                .iter()
                .enumerate()
                .filter(|(index, _)| choice >> index & 1 == 1);
            let objects: Vec<Object> = chosen.map(|(_, object)| object.clone()).collect();
            let names: Vec<&str> = objects.iter().map(|object| object.metadata.name.as_str()).collect();
            Self {
                name: format!("{}:{}", self.name, names.join(",")),
                objects,
                ..self.clone()
            }
        })
    }
}

impl Bounds {
    /// Reads the bounds from a file's first object.
    fn of(first: &Object) -> anyhow::Result<Self> {
        let annotated = |key: &str| annotation(first, key);
        let needed = |key: &str| {
            annotated(key).with_context(|| format!("{}: no annotation {ANNOTATION_PREFIX}{key}", first.metadata.name))
        };
        Ok(Self {
            overlap: parse_duration(needed("overlap")?)?,
            gone: parse_number(needed("gone")?)?,
            stolen: parse_number(needed("stolen")?)?,
            without_writer: parse_duration(needed("without-a-writer")?)?,
            without_writer_at_least: annotated("without-a-writer-at-least")
                .map_or(Ok(Duration::ZERO), parse_duration)?,
            whole_again: parse_duration(annotated("whole-again").unwrap_or("3m"))?,
            runs_end: annotated("runs-end").map(parse_outcome).transpose()?,
            primary_stays: annotated("primary-stays").map_or(Ok(false), parse_bool)?,
        })
    }
}

impl Object {
    /// How long the fault lasts in this shape.
    pub(crate) fn fault_duration(&self, shape: Shape) -> anyhow::Result<Duration> {
        match (self.fault.effective_shape(shape), self.duration()) {
            (Shape::Killed, _) => Ok(INSTANT_FAULT_DURATION),
            (Shape::Stopped | Shape::Frozen, None) => parse_duration(annotation(self, "away").unwrap_or("5s")),
            (_, written) => Ok(written.unwrap_or(INSTANT_FAULT_DURATION)),
        }
    }

    /// The delay between the scenario's first fault and this one.
    pub fn start_delay(&self) -> anyhow::Result<Duration> {
        annotation(self, "after").map_or(Ok(Duration::ZERO), parse_duration)
    }
}

fn annotation<'a>(object: &'a Object, key: &str) -> Option<&'a str> {
    object
        .metadata
        .annotations
        .get(&format!("{ANNOTATION_PREFIX}{key}"))
        .map(String::as_str)
}

/// Rejects unknown annotations, because a misspelled bound would never be checked.
fn check_annotations(objects: &[Object]) -> anyhow::Result<()> {
    for (index, object) in objects.iter().enumerate() {
        let name = &object.metadata.name;
        let mut earlier = objects.iter().take(index);
        if earlier.any(|other| other.metadata.name == *name) {
            bail!("{name}: two objects have this name; names must be unique");
        }
        for whole in object.metadata.annotations.keys() {
            let Some(key) = whole.strip_prefix(ANNOTATION_PREFIX) else {
                let key = whole.rsplit('/').next().unwrap_or_default();
                if OBJECT_ANNOTATIONS.contains(&key) || FILE_ANNOTATIONS.contains(&key) {
                    bail!("{name}: {whole} is unknown; did you mean {ANNOTATION_PREFIX}{key}?");
                }
                continue;
            };
            let known = OBJECT_ANNOTATIONS.contains(&key) || index == 0 && FILE_ANNOTATIONS.contains(&key);
            if !known && FILE_ANNOTATIONS.contains(&key) {
                bail!("{name}: {ANNOTATION_PREFIX}{key} applies to the whole file and must be on its first object");
            }
            if !known {
                bail!(
                    "{name}: {ANNOTATION_PREFIX}{key} is unknown; expected one of: {}",
                    [&OBJECT_ANNOTATIONS[..], &FILE_ANNOTATIONS].concat().join(", ")
                );
            }
        }
        if annotation(object, "breaks").is_none() {
            bail!("{name}: {ANNOTATION_PREFIX}breaks is required; describe the fault");
        }
        object
            .start_delay()
            .with_context(|| format!("{name}: {ANNOTATION_PREFIX}after"))?;
        let away = annotation(object, "away").map(parse_duration).transpose();
        away.with_context(|| format!("{name}: {ANNOTATION_PREFIX}away"))?;
        if object.is_persistent() && object.duration().is_none() {
            bail!("{name}: the fault never ends without spec.duration");
        }
    }
    Ok(())
}

/// Reads subsets like `one, two; three`.
fn harmless_subsets(text: Option<&str>, objects: &[Object]) -> anyhow::Result<Vec<Vec<String>>> {
    let known = |name: &str| {
        let name = name.trim();
        let is_known = objects.iter().any(|object| object.metadata.name == name);
        anyhow::ensure!(
            is_known,
            "{ANNOTATION_PREFIX}harmless: no object of the file is called {name:?}"
        );
        Ok(name.to_owned())
    };
    let subsets = text.into_iter().flat_map(|text| text.split(';'));
    subsets.map(|subset| subset.split(',').map(known).collect()).collect()
}

fn parse_bool(text: &str) -> anyhow::Result<bool> {
    text.parse()
        .with_context(|| format!("{text:?} is neither true nor false"))
}

/// The value of `spec.durability`, for reports.
pub(crate) fn durability_name(durability: Option<Durability>) -> &'static str {
    durability.map_or("default", |durability| durability.as_str())
}

fn parse_durability(text: &str) -> anyhow::Result<Durability> {
    let found = Durability::ALL.iter().find(|durability| durability.as_str() == text);
    found
        .copied()
        .with_context(|| format!("{text:?} is not a durability mode; expected Async or SemiSync"))
}

fn parse_outcome(text: &str) -> anyhow::Result<FailoverOutcome> {
    let found = FailoverOutcome::ALL.iter().find(|outcome| outcome.as_str() == text);
    let known = || {
        let all = FailoverOutcome::ALL.iter().map(|outcome| outcome.as_str());
        all.collect::<Vec<_>>().join(", ")
    };
    found.copied().with_context(|| {
        format!(
            "{text:?} is not a planned failover outcome; expected one of: {}",
            known()
        )
    })
}

fn parse_duration(text: &str) -> anyhow::Result<Duration> {
    let duration: ConfigDuration = text
        .parse()
        .with_context(|| format!("{text:?} is not a duration such as 30s"))?;
    Ok(duration.get())
}

fn parse_number(text: &str) -> anyhow::Result<u64> {
    text.parse().with_context(|| format!("{text:?} is not a number"))
}
