//! Scenarios: files of Chaos Mesh objects, whose annotations say what is played with them and what has to hold.
//!
//! ```text
//! chaos/scenarios/*.yaml ─► objects, annotations ─► one scenario, and one more for each other load, moment, shape or subset
//! ```

mod during;
pub mod object;
#[cfg(test)]
mod tests;
mod words;

use std::ffi::OsStr;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_types::ConfigDuration;
use bloodraven_types::group::SidecarSpec;
use bloodraven_types::words::{Durability, EmergencyPhase, Outcome as FailoverOutcome};

pub use during::During;
use object::{Fault, Object};
pub use words::{Load, RunKind, Shape};

/// The folder of scenarios.
pub(crate) const SCENARIOS: &str = "chaos/scenarios";
/// What all annotations of scenarios begin with.
const PREFIX: &str = "chaos.bloodraven.shipstream.io/";
/// Annotations of each object.
const OF_OBJECTS: [&str; 3] = ["breaks", "after", "away"];
/// Annotations of a file's first object, which hold for all of the file.
const OF_FILES: [&str; 16] = [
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

/// How long a scenario goes on after a fault that happens in a moment.
const MOMENT: Duration = Duration::from_secs(2);
/// How long clients may wait for a primary that is well, on a busy machine.
const UNNOTICED: Duration = Duration::from_secs(5);

/// Which scenarios the files are read for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Set {
    /// Each file as written, and with one word changed at a time.
    Catalogue,
    /// With two words changed at a time: shape and phase, or subset and load or shape.
    Matrix,
}

/// Something to be played.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The file's name, and what is other than the file says first.
    pub name: String,
    /// What is broken.
    pub objects: Vec<Object>,
    /// What else the primary does.
    pub load: Load,
    /// What the group does when it is broken.
    pub during: During,
    /// In which way.
    pub shape: Shape,
    /// What the group promises when its primary is lost.
    pub durability: Durability,
    /// What has to hold.
    pub bounds: Bounds,
}

/// What has to hold. The writes count only where none may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// How long two sites may take writes at once.
    pub overlap: Duration,
    /// How many acknowledged writes may be gone.
    pub gone: u64,
    /// How many may have lost their id to another write.
    pub stolen: u64,
    /// How long no site may take writes.
    pub without_writer: Duration,
    /// How long no site may take writes at the least, where the fence is what is shown.
    pub without_writer_at_least: Duration,
    /// How long it may take, from the end of the last fault, until every site follows again.
    pub whole_again: Duration,
    /// How planned failovers have to end; else in any way.
    pub runs_end: Option<FailoverOutcome>,
    /// Whether no site may be promoted in place of the primary.
    pub primary_stays: bool,
}

impl Scenario {
    /// Reads every file of a folder, in the order of their names.
    pub fn read_folder(folder: &Path) -> anyhow::Result<Vec<Self>> {
        Self::read_files(folder, Set::Catalogue)
    }

    /// The matrix of the folder's files that have the annotation `matrix` or `subsets`.
    pub fn read_matrix(folder: &Path) -> anyhow::Result<Vec<Self>> {
        Self::read_files(folder, Set::Matrix)
    }

    fn read_files(folder: &Path, set: Set) -> anyhow::Result<Vec<Self>> {
        let reading = || format!("reading {}", folder.display());
        let entries: Result<Vec<_>, _> = std::fs::read_dir(folder).with_context(reading)?.collect();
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
        let first = objects.first().context("it holds no object")?;
        let said = |key: &str| annotation(first, key);
        let bounds = Bounds::of(first)?;
        let loads = words::list(said("loads"))?;
        let moments = words::list(said("during"))?;
        let shapes = words::list(said("shapes"))?;
        let kinds = words::list(said("matrix"))?;
        let durability = said("durability").map_or(Ok(Durability::SemiSync), promised)?;
        if let Some(shape) = shapes
            .iter()
            .find(|shape| !objects.iter().any(|object| object.fault.has(**shape)))
        {
            bail!("{PREFIX}shapes: nothing in the file can be {shape}");
        }
        let subsets = said("subsets").map_or(Ok(false), yes_or_no)?;
        let at_rest = said("without-a-writer-at-rest").map(duration).transpose()?;
        let harmless = harmless_subsets(said("harmless"), &objects)?;
        if !subsets && !harmless.is_empty() {
            bail!("{PREFIX}harmless names subsets, and none is played without {PREFIX}subsets");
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
            Set::Catalogue => as_written.all((&loads, &moments, &shapes), subsets),
            Set::Matrix if subsets => as_written.matrix_of_subsets(&loads, &shapes),
            Set::Matrix => as_written.matrix(&kinds, &shapes),
        };
        if let Some(bound) = at_rest {
            if !moments.is_empty() && !moments.contains(&During::Rest) {
                bail!("{PREFIX}without-a-writer-at-rest: nothing in the file is played at rest");
            }
            // Where clients are to notice next to nothing, the primary is well.
            for scenario in scenarios.iter_mut().filter(|scenario| scenario.during == During::Rest) {
                scenario.bounds.without_writer = bound;
                scenario.bounds.primary_stays = true;
            }
        }
        scenarios
            .iter_mut()
            .for_each(|scenario| scenario.tighten_within(&harmless));
        Ok(scenarios)
    }

    /// Where all that is broken lies within one of these subsets, clients have to notice next to nothing. A load may stop them by itself.
    fn tighten_within(&mut self, harmless: &[Vec<String>]) {
        let has_all = |subset: &Vec<String>| self.objects.iter().all(|object| subset.contains(&object.metadata.name));
        if self.load == Load::None && harmless.iter().any(has_all) {
            self.bounds.without_writer = UNNOTICED;
            self.bounds.primary_stays = true;
        }
    }

    /// Each shape at rest and in each phase of these kinds of run.
    fn matrix(&self, kinds: &[RunKind], shapes: &[Shape]) -> Vec<Self> {
        let rest = kinds.first().map(|_| During::Rest);
        let phases = kinds.iter().flat_map(|kind| During::phases(*kind));
        let mut scenarios = Vec::new();
        for during in rest.into_iter().chain(phases) {
            let there = self.at(during);
            scenarios.push(there.clone());
            scenarios.extend(shapes.iter().skip(1).map(|shape| there.shaped(*shape)));
        }
        scenarios
    }

    /// Each choice of objects under each further load, and in each further shape.
    fn matrix_of_subsets(&self, loads: &[Load], shapes: &[Shape]) -> Vec<Self> {
        let mut scenarios = Vec::new();
        for subset in self.proper_subsets() {
            scenarios.extend(loads.iter().skip(1).map(|load| subset.loaded(*load)));
            scenarios.extend(shapes.iter().skip(1).map(|shape| subset.shaped(*shape)));
        }
        scenarios
    }

    /// The scenario as written, and one more for each further word and, if asked for, for each choice of objects.
    fn all(&self, (loads, moments, shapes): (&[Load], &[During], &[Shape]), subsets: bool) -> Vec<Self> {
        let mut scenarios = vec![self.clone()];
        scenarios.extend(loads.iter().skip(1).map(|load| self.loaded(*load)));
        for &during in moments.iter().skip(1) {
            scenarios.push(self.at(during));
        }
        let other_shapes = shapes.get(1..).unwrap_or_default();
        scenarios.extend(other_shapes.iter().map(|shape| self.shaped(*shape)));
        if subsets {
            for subset in self.proper_subsets() {
                scenarios.push(subset.clone());
                // All but one, which may be what the group still decides by, are broken in every way. Each other choice is also refused.
                let is_all_but_one = subset.objects.len() + 1 == self.objects.len();
                let is_played = |shape: &&Shape| {
                    let can_be = subset.objects.iter().any(|object| object.fault.has(**shape));
                    can_be && (is_all_but_one || **shape == Shape::Reset)
                };
                scenarios.extend(other_shapes.iter().filter(is_played).map(|shape| subset.shaped(*shape)));
            }
        }
        scenarios
    }

    /// Whether an emergency may lose acknowledged writes.
    pub fn may_lose(&self) -> bool {
        match self.durability {
            Durability::Async => true,
            Durability::SemiSync => false,
        }
    }

    /// Whether it takes disks or clocks that containers have alone.
    pub fn needs_hardware(&self) -> bool {
        self.objects.iter().any(Object::needs_hardware)
    }

    /// Whether it keeps the whole machine busy, so that nothing else can be judged beside it.
    pub fn takes_the_machine(&self) -> bool {
        let mut faults = self.objects.iter().map(|object| &object.fault);
        faults.any(|fault| matches!(fault, Fault::StressChaos(_)))
    }

    /// Whether it takes five minutes or more, which the smoke set has no room for.
    pub(crate) fn is_long(&self) -> bool {
        self.during == During::Failovers(24) || self.longest_fault() >= Duration::from_secs(300)
    }

    /// How long its longest fault lasts.
    pub(crate) fn longest_fault(&self) -> Duration {
        let durations = self.objects.iter().flat_map(|object| object.lasts_for(self.shape));
        durations.max().unwrap_or_default()
    }

    /// Whether a site's server stands still and wakes: it is open until its sidecar, which wakes with it, has fenced it.
    pub fn wakes_a_server(&self) -> bool {
        let mut faults = self.objects.iter().map(|object| &object.fault);
        self.shape == Shape::Frozen
            && faults.any(|fault| matches!(fault, Fault::PodChaos(chaos) if chaos.is_of_servers()))
    }

    /// What is broken, in the words of the objects.
    pub fn breaks(&self) -> String {
        let said = self.objects.iter().filter_map(|object| annotation(object, "breaks"));
        said.collect::<Vec<_>>().join("; ")
    }

    /// The same with one thing changed, and named after it.
    fn with(&self, what: &dyn fmt::Display, change: impl FnOnce(&mut Self)) -> Self {
        let mut scenario = self.clone();
        scenario.name = format!("{}+{what}", self.name);
        change(&mut scenario);
        scenario
    }

    /// The same at another moment.
    fn at(&self, during: During) -> Self {
        self.with(&during, |scenario| {
            scenario.during = during;
            // With `SemiSync` no emergency waits for the lease.
            if during == During::EmergencyPhase(EmergencyPhase::WaitingForLease) {
                scenario.durability = Durability::Async;
                scenario.bounds.without_writer += SidecarSpec::default().lease_timeout.get();
            }
        })
    }

    /// The same under another load.
    fn loaded(&self, load: Load) -> Self {
        self.with(&load, |scenario| {
            scenario.load = load;
            // A primary whose commits wait for other sites takes no writes once it is cut off, fenced or not. Where the fence is the question
            // they do not wait, so that one which does not come is seen.
            scenario.durability = Durability::Async;
        })
    }

    /// The same, broken in another way.
    fn shaped(&self, shape: Shape) -> Self {
        self.with(&shape, |scenario| {
            scenario.shape = shape;
            // Behind a cut the fence is the question, as under a load. Of a host that dies or is woken only `SemiSync` promises more.
            if shape.resets() || matches!(shape, Shape::OneWayTo | Shape::OneWayFrom) {
                scenario.durability = Durability::Async;
            }
        })
    }

    /// One for each choice of objects but none and all.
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
                durability: Durability::Async,
                ..self.clone()
            }
        })
    }
}

impl Bounds {
    /// As a file's first object says them.
    fn of(first: &Object) -> anyhow::Result<Self> {
        let said = |key: &str| annotation(first, key);
        let needed =
            |key: &str| said(key).with_context(|| format!("{}: no annotation {PREFIX}{key}", first.metadata.name));
        Ok(Self {
            overlap: duration(needed("overlap")?)?,
            gone: number(needed("gone")?)?,
            stolen: number(needed("stolen")?)?,
            without_writer: duration(needed("without-a-writer")?)?,
            without_writer_at_least: said("without-a-writer-at-least").map_or(Ok(Duration::ZERO), duration)?,
            whole_again: duration(said("whole-again").unwrap_or("3m"))?,
            runs_end: said("runs-end").map(run_end).transpose()?,
            primary_stays: said("primary-stays").map_or(Ok(false), yes_or_no)?,
        })
    }
}

impl Object {
    /// How long it stays broken in this shape.
    pub(crate) fn lasts_for(&self, shape: Shape) -> anyhow::Result<Duration> {
        match (self.fault.played_as(shape), self.duration()) {
            (Shape::Killed, _) => Ok(MOMENT),
            (Shape::Stopped | Shape::Frozen, None) => duration(annotation(self, "away").unwrap_or("5s")),
            (_, written) => Ok(written.unwrap_or(MOMENT)),
        }
    }

    /// How long after the scenario's first fault this one comes.
    pub fn after(&self) -> anyhow::Result<Duration> {
        annotation(self, "after").map_or(Ok(Duration::ZERO), duration)
    }
}

fn annotation<'a>(object: &'a Object, key: &str) -> Option<&'a str> {
    object
        .metadata
        .annotations
        .get(&format!("{PREFIX}{key}"))
        .map(String::as_str)
}

/// A misspelt word would be a bound that is never checked.
fn check_annotations(objects: &[Object]) -> anyhow::Result<()> {
    for (index, object) in objects.iter().enumerate() {
        let name = &object.metadata.name;
        let mut earlier = objects.iter().take(index);
        if earlier.any(|other| other.metadata.name == *name) {
            bail!("{name}: two objects have this name; give each its own");
        }
        for whole in object.metadata.annotations.keys() {
            let Some(key) = whole.strip_prefix(PREFIX) else {
                let key = whole.rsplit('/').next().unwrap_or_default();
                if OF_OBJECTS.contains(&key) || OF_FILES.contains(&key) {
                    bail!("{name}: {whole} is unknown; {PREFIX}{key} is meant");
                }
                continue;
            };
            let known = OF_OBJECTS.contains(&key) || index == 0 && OF_FILES.contains(&key);
            if !known && OF_FILES.contains(&key) {
                bail!("{name}: {PREFIX}{key} holds for the whole file and stands on its first object");
            }
            if !known {
                bail!(
                    "{name}: {PREFIX}{key} is unknown; there are {}",
                    [&OF_OBJECTS[..], &OF_FILES].concat().join(", ")
                );
            }
        }
        if annotation(object, "breaks").is_none() {
            bail!("{name}: {PREFIX}breaks has to say what it breaks");
        }
        object.after().with_context(|| format!("{name}: {PREFIX}after"))?;
        let away = annotation(object, "away").map(duration).transpose();
        away.with_context(|| format!("{name}: {PREFIX}away"))?;
        if object.lasts() && object.duration().is_none() {
            bail!("{name}: it never ends without spec.duration");
        }
    }
    Ok(())
}

/// Reads subsets like `one, two; three`.
fn harmless_subsets(text: Option<&str>, objects: &[Object]) -> anyhow::Result<Vec<Vec<String>>> {
    let known = |name: &str| {
        let name = name.trim();
        let is_known = objects.iter().any(|object| object.metadata.name == name);
        anyhow::ensure!(is_known, "{PREFIX}harmless: no object of the file is called {name:?}");
        Ok(name.to_owned())
    };
    let subsets = text.into_iter().flat_map(|text| text.split(';'));
    subsets.map(|subset| subset.split(',').map(known).collect()).collect()
}

fn yes_or_no(text: &str) -> anyhow::Result<bool> {
    text.parse()
        .with_context(|| format!("{text:?} is neither true nor false"))
}

fn promised(text: &str) -> anyhow::Result<Durability> {
    let found = Durability::ALL.iter().find(|durability| durability.as_str() == text);
    found
        .copied()
        .with_context(|| format!("{text:?} is no durability; there are Async and SemiSync"))
}

fn run_end(text: &str) -> anyhow::Result<FailoverOutcome> {
    let found = FailoverOutcome::ALL.iter().find(|outcome| outcome.as_str() == text);
    let known = || {
        let all = FailoverOutcome::ALL.iter().map(|outcome| outcome.as_str());
        all.collect::<Vec<_>>().join(", ")
    };
    found
        .copied()
        .with_context(|| format!("{text:?} is no end of a planned failover; there are {}", known()))
}

fn duration(text: &str) -> anyhow::Result<Duration> {
    let duration: ConfigDuration = text
        .parse()
        .with_context(|| format!("{text:?} is no duration like 30s"))?;
    Ok(duration.get())
}

fn number(text: &str) -> anyhow::Result<u64> {
    text.parse().with_context(|| format!("{text:?} is no number"))
}
