//! Conformance of the MySQL model to a real server.
// `cfg(test)` is always set here. It tells clippy that helpers may panic as tests do.

#[cfg(test)]
mod both;
#[cfg(test)]
mod conformance;
#[cfg(test)]
mod scripts;
