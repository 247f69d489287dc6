//! The checks that several workloads use.

pub mod fencing;
pub mod leftovers;
pub mod order;
pub mod overlap;

/// The result of a check. An error describes the violation.
pub type Checked<T = ()> = Result<T, String>;

/// Returns a violation with the formatted message unless the condition is true.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        $condition.then_some(()).ok_or_else(|| format!($($message)+))?
    };
}
pub(crate) use ensure;
