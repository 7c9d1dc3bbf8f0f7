//! Compiles `preload` into a shared library.
//!
//! It cannot be a Cargo target. Rust's standard library would need the build machine's version of glibc, which may be newer
//! than that of a MySQL image. Without it a crate must abort on a panic, which Cargo allows only for a whole workspace.

use std::env;
use std::error::Error;
use std::path::Path;
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=src/preload");
    // Under `cargo clippy`, the wrapper lints the library too.
    let wrapper = env::var_os("RUSTC_WORKSPACE_WRAPPER").filter(|wrapper| !wrapper.is_empty());
    let mut programs = wrapper.into_iter().chain(env::var_os("RUSTC"));
    let status = Command::new(programs.next().ok_or("RUSTC is not set")?)
        .args(programs)
        .args(["src/preload/mod.rs", "--crate-name=bloodraven_shutdown"])
        .args(["--crate-type=cdylib", "--edition=2024"])
        .args(["-Cpanic=abort", "-Copt-level=s", "-Clto", "-Cstrip=symbols"])
        // An undefined symbol would otherwise fail only when mysqld starts.
        .arg("-Clink-arg=-Wl,-z,defs")
        .args(["--target", &env::var("TARGET")?])
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg("-o")
        .arg(Path::new(&env::var("OUT_DIR")?).join("library.so"))
        .status()?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("compiling src/preload/mod.rs failed: {status}").into())
    }
}
