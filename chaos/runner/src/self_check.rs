//! Checks that the suite detects a fault with the wrong effect and a fault that was not removed. This runs on every
//! group before any scenario, because a pass would otherwise prove nothing. report: B76, B77, B78

use anyhow::bail;

use crate::environment::ComposeGroup;
use crate::fault;
use crate::lifecycle::check_no_leftover_faults;
use crate::scenario::Shape;
use crate::scenario::object::Object;

/// A partition between two replicas.
const LINK: &str = "
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata: { name: link }
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/name: mysql, shipstream.io/site: pdx } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/name: mysql, shipstream.io/site: ord } } }
  duration: 1s
";

/// Briefly partitions the link. Verification must pass for the real shape and fail for the one-way and reset shapes,
/// and the active partition must be reported as a leftover.
pub(crate) async fn check(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    let pods = group.pods().await?;
    let objects = Object::read_all(LINK)?;
    let [object] = objects.as_slice() else {
        bail!("the self-check manifest must contain exactly one object");
    };
    let seen_as = |shape| fault::prepare(group.project, &pods, object, shape);
    let mut cut = seen_as(Shape::AsWritten)?;
    let others = [Shape::OneWayTo, Shape::OneWayFrom, Shape::Reset];
    let mut mistaken = Vec::new();
    for shape in others {
        mistaken.push((shape, seen_as(shape)?));
    }
    cut.inject()?;
    let verification = cut.verify();
    let unseen = mistaken
        .iter_mut()
        .find_map(|(shape, probe)| probe.verify().is_ok().then_some(*shape));
    let leftover = check_no_leftover_faults(group);
    cut.remove()?;
    verification?;
    if let Some(shape) = unseen {
        bail!("a two-way partition was wrongly verified as {shape}");
    }
    if leftover.is_ok() {
        bail!("an active partition was not detected as a leftover");
    }
    check_no_leftover_faults(group)
}
