//! Tests the planner by applying its decisions to a simulated cluster.

mod handovers;
mod moves;
mod new_groups;
mod properties;
mod world;
