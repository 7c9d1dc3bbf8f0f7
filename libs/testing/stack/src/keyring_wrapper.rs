//! Starts servers through `bloodraven-sidecar keyring`, as the chart does.

use std::path::Path;

use crate::program::Component;

/// The servers start with the lab, so the first of them creates the Secret.
const WRAPPER: &str = r#"
dir=$1 data=$2 && shift 2
secret=$dir/../key-secret
if [ ! -d "$secret" ]; then
    mkdir "$dir/draft" && openssl rand -hex 32 > "$dir/draft/key-1"
    mv -T "$dir/draft" "$secret" 2> /dev/null || [ -d "$secret" ]
fi
"$sidecar" keyring stage "$data" "$dir/memory" --secret-dir="$secret"
exec "$sidecar" keyring exec "$data" "$dir/memory" "$@" $(sed -n 's/^init_file=/--init-file=/p' "$dir/my.cnf")
"#;

pub(crate) fn script(binary_dir: &Path) -> String {
    let sidecar = binary_dir.join(Component::Sidecar.name()).display().to_string();
    format!("sidecar='{}'{WRAPPER}", sidecar.replace('\'', r"'\''"))
}
