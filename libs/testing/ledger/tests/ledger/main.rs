//! The evaluation of recorded writes, and the command line.

mod cli;
mod evaluation;
mod properties;
mod support;
