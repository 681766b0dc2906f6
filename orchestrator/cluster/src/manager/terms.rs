//! Work that only the leader does.

use std::future::pending;

use orch_core::cluster::consensus::Leadership;
use tokio::sync::watch;

/// Runs `work` once in each term that this manager leads, until the channel is closed.
pub(super) async fn while_leading<F: Future>(
    mut leadership: watch::Receiver<Leadership>,
    mut work: impl FnMut() -> F,
) {
    let led_term = |known: &Leadership| known.established.then_some(known.term);
    loop {
        let term = led_term(&leadership.borrow());
        let working = async {
            if term.is_some() {
                work().await;
            }
            pending().await
        };
        tokio::select! {
            biased;
            next = leadership.wait_for(|next| led_term(next) != term) => if next.is_err() {
                return;
            },
            () = working => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;
    use std::rc::Rc;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn work_begins_and_ends_with_each_term_that_is_led() {
        let known = |term, established| Leadership {
            term,
            leader: None,
            established,
        };
        let (sender, leadership) = watch::channel(known(0, false));
        let starts = Rc::new(Cell::new(0));
        let mut running = pin!(while_leading(leadership, || async {
            let held = Rc::clone(&starts);
            held.set(held.get() + 1);
            pending::<()>().await;
        }));
        for (term, leads, expected) in [
            (1, false, 0),
            (1, true, 1),
            (1, true, 1),
            (3, true, 2),
            (3, false, 2),
            (4, true, 3),
        ] {
            sender.send_replace(known(term, leads));
            assert_eq!(running.as_mut().now_or_never(), None);
            assert_eq!(
                (starts.get(), Rc::strong_count(&starts) > 1),
                (expected, leads)
            );
        }
        drop(sender);
        assert_eq!((running.now_or_never(), starts.get()), (Some(()), 3));
    }
}
