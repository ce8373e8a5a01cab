//! What comes of doing as the planner says.

mod handovers;
mod moves;
mod placing;
mod properties;
mod world;
