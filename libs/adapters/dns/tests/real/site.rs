//! Fixture: a name server, a group published on it, and helpers to inspect both.

use bloodraven_crd::read;
use bloodraven_dns::DnsUpdates;
use bloodraven_lab::{Lab, LabOptions};
use bloodraven_ports::{DnsKeys, PublicationError, ValidityCheck, always_valid};
use bloodraven_service::SystemClock;
use bloodraven_types::Group;
use bloodraven_types::group::DnsUpdateSpec;
use secrecy::SecretString;
use serde_json::{Value, json};

/// Provides the same key for every group.
#[derive(Clone)]
pub(crate) struct Key(SecretString);

pub(crate) struct Site {
    pub(crate) lab: Lab,
    updates: DnsUpdates<Key, SystemClock>,
}

impl DnsKeys for Key {
    async fn dns_key(&self, _: &Group, _: &DnsUpdateSpec) -> Result<SecretString, PublicationError> {
        Ok(self.0.clone())
    }
}

impl Site {
    pub(crate) async fn up(hint: &str) -> Self {
        let lab = Lab::up(LabOptions::for_test(hint).with_knot()).await.unwrap();
        let key = Key(lab.credentials().knot.password.clone().into());
        Self {
            lab,
            updates: DnsUpdates::new(key, SystemClock::new()),
        }
    }

    pub(crate) fn key(&self) -> Key {
        Key(self.lab.credentials().knot.password.clone().into())
    }

    /// `spec.dns.rfc2136` of the name server, with some fields changed.
    pub(crate) fn update(&self, changes: Value) -> Value {
        let node = self.lab.knot().unwrap();
        let update = json!({
            "server": node.host,
            "port": node.port,
            "zone": "example.com",
            "keyName": self.lab.credentials().knot.user,
            "secretName": "orders-dns",
        });
        merge(update, changes)
    }

    /// The group, with some fields of `spec.dns` changed.
    pub(crate) fn group(&self, changes: Value) -> Group {
        let dns = json!({ "hostname": "orders.example.com", "rfc2136": self.update(json!({})) });
        read(json!({
            "apiVersion": "shipstream.io/v1alpha1",
            "kind": "MysqlFailoverGroup",
            "metadata": { "namespace": "default", "name": "orders", "uid": "u-1", "resourceVersion": "7" },
            "spec": {
                "sites": [
                    { "name": "iad", "role": "PrimaryCandidate", "host": "a", "lbIP": "192.0.2.10" },
                    { "name": "pdx", "role": "PrimaryCandidate", "host": "b", "lbIP": "2001:db8::20" },
                ],
                "dns": merge(dns, changes),
            },
        }))
        .unwrap()
    }

    pub(crate) async fn point(&self, site: &str) -> Result<bool, PublicationError> {
        self.point_with(site, json!({})).await
    }

    /// Updates the record with a custom check of whether the decision is still current.
    pub(crate) async fn point_with_check<'a>(
        &self,
        site: &str,
        still: &'a ValidityCheck<'a>,
    ) -> Result<bool, PublicationError> {
        self.updates
            .point_to_site(&self.group(json!({})), &site.into(), still)
            .await
    }

    pub(crate) async fn point_with(&self, site: &str, changes: Value) -> Result<bool, PublicationError> {
        self.updates
            .point_to_site(&self.group(changes), &site.into(), &always_valid)
            .await
    }

    /// Returns the error of an update with this key.
    pub(crate) async fn point_error_with_key(&self, secret: &str, changes: Value) -> String {
        let updates = DnsUpdates::new(Key(secret.to_owned().into()), SystemClock::new());
        let group = self.group(json!({ "rfc2136": self.update(changes) }));
        let error = updates
            .point_to_site(&group, &"iad".into(), &always_valid)
            .await
            .unwrap_err();
        format!("{error} {error:?}")
    }

    /// The records of a name in example.com, as `knotc` shows them.
    pub(crate) fn records(&self, name: &str) -> Vec<String> {
        let zone = self.lab.knotc(&["zone-read", "example.com"]).unwrap();
        let start = format!("[example.com.] {name}.example.com. ");
        let own = zone.lines().filter_map(|line| line.strip_prefix(&start));
        own.map(str::to_owned).collect()
    }

    /// Changes the zone as its administrator would.
    pub(crate) fn edit_zone(&self, [verb, record]: [&str; 2]) {
        let arguments = [verb, "example.com"].into_iter().chain(record.split(' '));
        self.lab.knotc(&["zone-begin", "example.com"]).unwrap();
        self.lab.knotc(&arguments.collect::<Vec<_>>()).unwrap();
        self.lab.knotc(&["zone-commit", "example.com"]).unwrap();
    }
}

fn merge(mut into: Value, changes: Value) -> Value {
    if let (Value::Object(fields), Value::Object(changes)) = (&mut into, changes) {
        fields.extend(changes);
    }
    into
}
