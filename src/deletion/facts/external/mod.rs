//! Custom resources that own data outside the cluster. A hold treats them like volumes. Pure.

pub mod object;
mod scope;

#[cfg(test)]
mod tests;
