//! Loops that run for as long as their room does.

use futures::future::BoxFuture;
use tokio::task::JoinSet;

/// Runs each in a task of its own: `join!` would poll all of them whenever one can go on. They are aborted when
/// this is dropped, and a panic of one is passed on.
pub async fn spawn_all(loops: impl IntoIterator<Item = BoxFuture<'static, ()>>) {
    JoinSet::from_iter(loops).join_all().await;
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_panic_of_one_is_passed_on_and_ends_the_others() {
        let (held, dropped) = oneshot::channel::<()>();
        let endless = pending().map(move |()| drop(held));
        let all = spawn_all([endless.boxed(), async { panic!("on purpose") }.boxed()]);
        assert!(tokio::spawn(all).await.unwrap_err().is_panic());
        assert!(dropped.await.is_err());
    }
}
