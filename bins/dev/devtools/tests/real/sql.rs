//! The Job that applies the user's SQL.

use serde_json::json;

use crate::pods::render_objects;

/// The Job runs after each install and upgrade, later than the rollout, and can reach only its own group's servers.
#[test]
fn the_sql_runs_last_in_each_release() {
    assert!(
        render_objects("mysql-group", &[])
            .iter()
            .all(|object| object["kind"] != "Job")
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
    assert_eq!(hook["helm.sh/hook-weight"], "1");
    assert!(find("Job", "rollout-orders")["metadata"]["annotations"]["helm.sh/hook-weight"].is_null());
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
