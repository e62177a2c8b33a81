//! Knows which files a recovery may return. It uses only what the test has done and has read from the disks.

use crate::real_node::seeded::system::Files;

/// The files of a Site's two PVCs. They are compared as a pair, so a mixture of two backups is wrong.
pub type Content = [Files; 2];

pub fn is_whole(content: &Content) -> bool {
    content.iter().all(|files| !files.is_empty())
}

/// A backup that the test has taken while nothing else was running.
#[derive(Clone, Debug)]
pub struct Point {
    pub time: String,
    pub content: Content,
    pub has_workload: bool,
}

#[derive(Debug, Default)]
pub struct Oracle {
    /// The backups without damage.
    pub points: Vec<Point>,
    /// What the last backup without a loss has, and what any later one may have.
    pub recent: Vec<Content>,
    /// What the volumes had that may have outlived their PVCs.
    pub retained: Vec<Content>,
    /// Whether a backup has seen that the current volumes were wiped.
    pub is_wipe_known: bool,
}

impl Oracle {
    pub fn backed_up(&mut self, point: Point) {
        let has_all =
            |old: &Content| old.iter().zip(&point.content).all(|(old, new)| old.is_subset(new));
        if point.has_workload && self.recent.iter().all(has_all) {
            self.recent.clear();
        }
        self.recent.push(point.content.clone());
        self.is_wipe_known = !is_whole(&point.content);
        if point.has_workload && is_whole(&point.content) {
            self.points.push(point);
        }
    }

    /// Returns what a successful recovery from this backup, or from the default one, may give.
    pub fn allowed(&self, point: Option<&Point>) -> Vec<Content> {
        point.map_or(self.recent.clone(), |it| vec![it.content.clone()])
    }

    /// Returns what a restore without a time or a source may give. Only that may use a disk with newer files.
    pub fn latest(&self) -> Vec<Content> {
        [self.recent.clone(), self.retained.clone()].concat()
    }
}
