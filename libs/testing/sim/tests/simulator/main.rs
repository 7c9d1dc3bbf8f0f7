//! The simulated world, scripted runs in it, and the simulator binary.

mod emergencies;
mod freezes;
mod replay;
mod world;
