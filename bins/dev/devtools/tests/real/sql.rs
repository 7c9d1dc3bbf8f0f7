//! The Jobs that apply the user's SQL and accounts.

use serde_json::{Value, json};

use crate::pods::render_objects;

/// The Job runs after each install and upgrade, later than the rollout, and can reach only its own group's servers.
#[test]
fn the_sql_runs_last_in_each_release() {
    assert!(
        render_objects("mysql-group", &[])
            .iter()
            .all(|object| object["metadata"]["name"] != "sql-orders")
    );
    let objects = render_objects("mysql-group", &["sql.existingSecret=mine,rollout.afterUpgrade=true"]);
    let find = |kind: &str, name: &str| {
        let found = objects
            .iter()
            .find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
        found.unwrap()
    };
    let job = find("Job", "sql-orders");
    let hook = &job["metadata"]["annotations"];
    assert_eq!(hook["helm.sh/hook"], "post-install,post-upgrade");
    assert_eq!(hook["helm.sh/hook-weight"], "2");
    let is_rollout = |object: &&Value| {
        object["kind"] == "Job" && object["spec"]["template"]["spec"]["containers"][0]["name"] == "rollout"
    };
    assert!(objects.iter().find(is_rollout).unwrap()["metadata"]["annotations"]["helm.sh/hook-weight"].is_null());
    assert_eq!(
        job["spec"]["template"]["spec"]["volumes"][0]["secret"]["secretName"],
        "mine"
    );
    let rules = find("Role", "sql-orders")["rules"].as_array().unwrap();
    for rule in rules.iter().filter(|rule| rule["resourceNames"].is_null()) {
        assert_eq!(
            (&rule["resources"], &rule["verbs"]),
            (&json!(["pods"]), &json!(["list"]))
        );
    }
}

/// The Jobs may read only the declared Secrets, and the Deployment that watches them exists only if there are any.
#[test]
fn the_accounts_jobs_read_only_their_secrets() {
    let user = "accounts.users[0].name=analyst,accounts.users[0].passwordSecret=mine";
    for (values, secrets, kinds) in [
        (user, Some(json!(["mine"])), 2),
        ("accounts.databases={reports}", None, 1),
    ] {
        let mut objects = render_objects("mysql-group", &[values]);
        objects.retain(|object| object["metadata"]["name"] == "accounts-orders");
        let rules = objects.iter().filter_map(|object| object["rules"].as_array()).flatten();
        let on_secrets = rules.filter(|rule| rule["resources"] == json!(["secrets"]));
        assert_eq!(
            Vec::from_iter(on_secrets.map(|rule| rule["resourceNames"].clone())),
            Vec::from_iter(secrets)
        );
        let jobs = objects.iter().filter(|object| object["spec"]["template"].is_object());
        assert_eq!(jobs.count(), kinds, "{values}");
    }
}
