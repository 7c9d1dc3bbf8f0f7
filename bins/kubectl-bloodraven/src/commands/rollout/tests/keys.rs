//! Tests of a rollout that rotates encryption keys.

use bloodraven_failover::planned::{self, Refusal};
use bloodraven_group::encryption::{record_keys, rotation_mark};
use bloodraven_mysql::keyring::SecretKeys;
use bloodraven_types::Reason;
use bloodraven_types::annotation::ROTATING_KEYRING;
use bloodraven_types::encryption::{KeyNumber, NeededKey};

use super::*;
use crate::commands::rollout::keys::compare;

/// Each entry's value repeats one letter.
fn secret(entries: &[(&str, u8)]) -> SecretKeys {
    SecretKeys::parse(
        entries
            .iter()
            .map(|(name, letter)| ((*name).to_owned(), vec![*letter; 32])),
    )
}

const BOTH: [(&str, u8); 2] = [("key-1", b'a'), ("key-2", b'b')];

impl Cluster {
    fn encrypted() -> Self {
        let mut cluster = Self::current();
        SITES.iter().for_each(|site| cluster.use_key(site, 1));
        cluster
    }

    fn use_key(&mut self, site: &str, number: u32) {
        let (member, key) = (self.member(&format!("mysql-{site}")), KeyNumber(number));
        (member.key_secret, member.key) = (Some("keys".to_owned()), Some(key));
        let needed = NeededKey::new(key, secret(&BOTH).keys[&key].fingerprint());
        self.group.status.encryption = record_keys(&self.group, &SiteName::new(site), Some(&needed)).unwrap();
    }

    fn step_with(&self, entries: &[(&str, u8)]) -> String {
        let mut members = self.members.clone();
        let step = compare(
            &self.group,
            &mut members,
            &[("keys".to_owned(), secret(entries))].into(),
        );
        step.unwrap_or_else(|| next_step(&self.group, &members, now()))
            .to_string()
    }
}

/// A new key restarts each site once, even while the status lags, and the primary only after a failover.
#[test]
fn sites_rotate_in_order() {
    let mut cluster = Cluster::encrypted();
    assert_eq!(cluster.step_with(&BOTH[..1]), "the rollout is complete");
    for site in ["ord", "pdx", "iad"] {
        if site == "iad" {
            assert_eq!(cluster.step_with(&BOTH), "failing over from iad to pdx");
            cluster.settle("pdx");
        }
        assert_eq!(
            cluster.step_with(&BOTH),
            format!("restarting pod mysql-{site} to rotate to key-2")
        );
        cluster.member(&format!("mysql-{site}")).key = Some(KeyNumber(2));
        assert!(cluster.step_with(&BOTH).starts_with("waiting: status.encryption"));
        cluster.use_key(site, 2);
    }
    assert_eq!(cluster.step_with(&BOTH[1..]), "the rollout is complete");
    cluster.group.status.encryption.get_mut("iad").unwrap().incomplete = true;
    assert!(cluster.step_with(&BOTH).starts_with("waiting: iad has not confirmed"));
}

/// No pod restarts if a needed key is removed or changed, an entry is misnamed, or encryption is turned off.
#[test]
fn a_damaged_secret_stops_the_rollout() {
    let mut cluster = Cluster::encrypted();
    for (entries, cause) in [
        (&BOTH[1..], "lacks key-1"),
        (&[], "lacks key-1"),
        (&[("key-1", b'x')], "another value for key-1"),
        (&[BOTH[0], ("key2", b'b')], "\"key2\" is not named"),
    ] {
        let step = cluster.step_with(entries);
        assert!(step.starts_with("refused") && step.contains(cause), "{step}");
    }
    cluster.member("mysql-ord").key_secret = None;
    assert!(cluster.step_with(&BOTH).starts_with("refused: ord is encrypted"));
}

/// A sidecar without keys removes its site's entry only if the server runs without them.
#[test]
fn a_site_that_cannot_start_keeps_its_entry() {
    let (mut cluster, ord) = (Cluster::encrypted(), SiteName::new("ord"));
    assert!(!record_keys(&cluster.group, &ord, None).unwrap().contains_key("ord"));
    cluster.server("ord").state = SiteState::Unreachable;
    assert_eq!(record_keys(&cluster.group, &ord, None), None);
}

/// A planned failover to a marked site is refused until the site is back with the key, even if the mark stays (PF-ADM-02).
#[test]
fn a_rotating_site_is_no_target() {
    let (mut cluster, pdx) = (Cluster::encrypted(), SiteName::new("pdx"));
    let is_refused = |cluster: &Cluster| {
        matches!(
            planned::validate(&cluster.group, &pdx, now()),
            Err(Refusal::Reject {
                reason: Reason::KeyringRotation,
                ..
            })
        )
    };
    for site in ["ord", "pdx"] {
        let mark = rotation_mark(&SiteName::new(site), KeyNumber(2));
        cluster.group.annotations.insert(ROTATING_KEYRING.to_owned(), mark);
        assert_eq!(is_refused(&cluster), site == "pdx");
    }
    cluster.use_key("pdx", 2);
    cluster.group.status.sites[1].state = SiteState::Unreachable;
    assert!(is_refused(&cluster));
    cluster.settle("iad");
    assert!(!is_refused(&cluster));
}
