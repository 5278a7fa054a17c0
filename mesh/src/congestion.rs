//! Congestion control for the links: CUBIC, with a larger minimum window than QUIC's two packets.
//!
//! While its congestion window is full, quinn sends no packet at all, not even an ACK. If that happens at both ends of
//! a link, each waits for a probe timeout. The late ACKs then inflate the round-trip estimate, and with it the next
//! timeout. With the smallest windows this repeats until the link stalls for seconds, and gossip with it.

use std::{any::Any, sync::Arc, time::Instant};

use quinn::congestion::{Controller, ControllerFactory, Cubic, CubicConfig};
use quinn_proto::RttEstimator;

/// The initial congestion window, sized for a data centre network.
const INITIAL_WINDOW: u64 = 96 << 10;
/// The bytes that may be in flight after any amount of loss. With a third of this, links still stall at 20 % loss.
const MINIMUM_WINDOW: u64 = 24 << 10;

/// Creates the congestion controller of each link.
pub(crate) struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        let mut config = CubicConfig::default();
        config.initial_window(INITIAL_WINDOW);
        Box::new(BoundedCubic(Cubic::new(Arc::new(config), now, current_mtu)))
    }
}

#[derive(Clone)]
struct BoundedCubic(Cubic);

impl Controller for BoundedCubic {
    fn window(&self) -> u64 {
        self.0.window().max(MINIMUM_WINDOW)
    }

    fn initial_window(&self) -> u64 {
        self.0.initial_window()
    }

    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.0.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.0.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.0.on_end_acks(now, in_flight, app_limited, largest_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.0.on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.0.on_mtu_update(new_mtu);
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn loss_shrinks_the_window_only_to_the_minimum() {
        let start = crate::clock::now();
        let mut controller = Arc::new(Factory).build(start, 1_200);
        let mut windows = vec![controller.window()];
        for second in 1..=20 {
            let now = start + Duration::from_secs(second);
            controller.on_congestion_event(now, now, second == 20, 1_200);
            windows.push(controller.window());
        }
        assert!(MINIMUM_WINDOW < windows[1] && windows[1] < windows[0], "{windows:?}");
        assert_eq!((windows[0], &windows[19..]), (INITIAL_WINDOW, &[MINIMUM_WINDOW; 2][..]));
    }
}
