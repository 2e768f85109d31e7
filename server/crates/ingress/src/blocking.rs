//! Runs slow work on blocking threads, away from the threads that serve calls.

use cleave_common::api_cpu;

use super::error::Failure;

/// Runs `work` and returns its result. A panic becomes an internal error.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let done = api_cpu::spawn_blocking(work).await;
    done.map_err(|error| Failure::internal(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_is_an_internal_error() {
        let failure = run_blocking(|| panic!("on purpose")).await.unwrap_err();
        assert_eq!(failure.status().as_u16(), 500);
    }
}
