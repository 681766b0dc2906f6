//! What is wrong, and who is told.
//!
//! [`health`] and [`problems`] are derived from the store and from samples, and write nothing.
//! [`notify`] writes what each receiver has been sent.

pub mod health;
pub mod notify;
pub mod problems;
