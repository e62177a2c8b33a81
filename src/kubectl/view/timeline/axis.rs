//! Places times on the page. Equal periods are equally wide, and the first screen reaches back to the trouble.

use serde::Serialize;

use crate::kinds::Time;

/// The width that a laptop shows beside the names and the panel, in pixels.
const SCREEN: i64 = 640;
const MAX_WIDTH: i64 = 30_000;
/// The room on both ends for a mark or a label.
const MARGIN: i64 = 60;
const MIN_TICK_DISTANCE: i64 = 90;
const MIN_SCREEN_SECONDS: i64 = 120;
const TICK_SECONDS: [i64; 11] = [30, 60, 120, 300, 900, 1800, 3600, 10_800, 21_600, 43_200, 86_400];

pub struct Axis {
    start: Time,
    end: Time,
    /// The period that one screen shows.
    screen_seconds: i64,
}

#[derive(Serialize)]
pub struct Tick {
    left: i64,
    label: String,
}

impl Axis {
    /// `first` is the oldest time on the page, and `focus` the oldest one that must be visible at once.
    pub fn new(first: Option<Time>, focus: Option<Time>, end: Time) -> Self {
        let whole = first.map_or(0, |it| end.seconds_since(it));
        let wanted = focus.map_or(whole, |it| end.seconds_since(it) * 5 / 4);
        let screen_seconds = wanted.max(whole * SCREEN / MAX_WIDTH).max(MIN_SCREEN_SECONDS);
        Self { start: end.plus_seconds(-whole.max(screen_seconds)), end, screen_seconds }
    }

    pub fn left(&self, time: Time) -> i64 {
        let seconds = time.clamp(self.start, self.end).seconds_since(self.start);
        MARGIN + seconds * SCREEN / self.screen_seconds
    }

    pub fn width(&self) -> i64 {
        self.left(self.end) + MARGIN
    }

    pub fn ticks(&self) -> Vec<Tick> {
        let least = MIN_TICK_DISTANCE * self.screen_seconds / SCREEN;
        let days = (least / 86_400 + 1) * 86_400;
        let step = TICK_SECONDS.into_iter().find(|it| *it >= least).unwrap_or(days);

        let first = self.start.plus_seconds((-self.start.utc().timestamp()).rem_euclid(step));
        let times = std::iter::successors(Some(first), |it| Some(it.plus_seconds(step)));
        let tick = |time: Time| {
            let is_today = time.utc().date_naive() == self.end.utc().date_naive();
            let format = match step {
                86_400.. => "%-d %b",
                _ if !is_today => "%-d %b %H:%M",
                ..60 => "%T",
                _ => "%H:%M",
            };
            Tick { left: self.left(time), label: time.utc().format(format).to_string() }
        };
        times.take_while(|it| *it <= self.end).map(tick).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::database_fixtures::at;

    #[test]
    fn equal_periods_are_equally_wide_and_the_trouble_is_on_the_first_screen() {
        let axis = Axis::new(Some(at(0)), Some(at(80_000)), at(86_400));
        let width = |from, to| axis.left(at(to)) - axis.left(at(from));

        assert_eq!(width(0, 4000), width(70_000, 74_000));
        assert!((SCREEN / 2..SCREEN).contains(&width(80_000, 86_400)));
        assert!(axis.ticks().windows(2).all(|it| it[1].left - it[0].left >= MIN_TICK_DISTANCE - 1));
        assert!(
            Axis::new(Some(at(0)), Some(at(9_999_990)), at(10_000_000)).width()
                <= MAX_WIDTH + 3 * MARGIN
        );
    }
}
