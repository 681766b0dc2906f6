//! What tests of the whole system share: the check of a history.

pub mod history;
