//! The records: tables of what callers get in fixed scenes, so that a shift appears in the diff of the
//! commit that causes it.
//!
//! A record has the range of each figure over several seeds. A row has *moved* if a figure of the
//! first seed is further from its range than the range is wide. An improvement counts too, because an
//! outdated record would hide the next regression. `make records` measures the moved scenes again. It
//! leaves the other rows alone, so that small shifts add up, and a diff shows no noise.

mod calls;
mod stops;

use std::fmt::Write as _;
use std::{env, fs, thread};

/// A table with `N` figures in each row.
struct Record<const N: usize> {
    /// The file's name in this directory.
    file: &'static str,
    /// The text above the rows. Its last line has the headings of the labels, and their width.
    head: &'static str,
    figures: [&'static str; N],
    seeds: u64,
}

/// A simulated run that fills one or several rows.
trait Scene<const N: usize>: Sync {
    /// Returns the text before the figures of each row. No label may be the start of another.
    fn labels(&self) -> Vec<String>;

    /// Returns the figures of each row. Each call needs its own runtime, so that no task of an
    /// earlier scene affects it.
    fn simulate(&self, seed: u64) -> Vec<[usize; N]>;

    /// Whether `make test` checks the scene. `make turns` checks all scenes.
    fn is_quick(&self) -> bool;
}

impl<const N: usize> Record<N> {
    /// Panics if a row has moved. With `SIM_RECORD`, writes the record instead.
    fn check(&self, scenes: impl IntoIterator<Item = impl Scene<N>>) {
        let directory = env!("CARGO_MANIFEST_DIR");
        let path = format!(
            "{directory}/src/verification/simulation/records/{}",
            self.file
        );
        let recorded = fs::read_to_string(&path).unwrap();
        let is_recording = env::var_os("SIM_RECORD").is_some();
        let checks_all = is_recording || env::var_os("SIM_ALL_TURNS").is_some();
        let mut table = self.row(self.head, self.figures.map(String::from));
        let mut moves = String::new();
        for scene in scenes {
            let labels = scene.labels();
            let find = |label| recorded.lines().find(|row| row.starts_with(label));
            let rows: Vec<_> = labels.iter().map(String::as_str).map(find).collect();
            let mut runs = Vec::new();
            if checks_all || scene.is_quick() {
                runs.push(scene.simulate(0));
            }
            for (index, (label, row)) in labels.iter().zip(rows).enumerate() {
                let first = runs.first().map(|run| run[index]);
                match row {
                    Some(row) if first.is_none_or(|it| is_within(it, &row[label.len()..])) => {
                        writeln!(table, "{row}").unwrap();
                    }
                    _ if is_recording => {
                        let seeds = runs.len() as u64..self.seeds;
                        thread::scope(|scope| {
                            let scene = &scene;
                            let spawn = |seed| scope.spawn(move || scene.simulate(seed));
                            let threads: Vec<_> = seeds.map(spawn).collect();
                            runs.extend(threads.into_iter().map(|it| it.join().unwrap()));
                        });
                        let figures = |column| runs.iter().map(move |run| run[index][column]);
                        table += &self.row(label, (0..N).map(figures).map(format_range));
                    }
                    _ => {
                        writeln!(moves, "-{}", row.unwrap_or(label)).unwrap();
                        if let Some(first) = first {
                            moves += "+";
                            moves += &self.row(label, first.map(|it| it.to_string()));
                        }
                    }
                }
            }
        }
        if is_recording {
            return fs::write(path, table).unwrap();
        }
        assert!(
            table == recorded,
            "{} is outdated. If that is intended, run `make records`, and commit it.\n{}{moves}",
            self.file,
            self.row(self.head, self.figures.map(String::from)),
        );
    }

    fn row(&self, label: &str, cells: impl IntoIterator<Item = String>) -> String {
        let mut row = label.to_owned();
        for (cell, name) in cells.into_iter().zip(self.figures) {
            let width = name.len().max("1000-1000".len());
            write!(row, "  {cell:>width$}").unwrap();
        }
        row + "\n"
    }
}

/// Whether each figure is at most as far from its recorded range as that range is wide.
fn is_within<const N: usize>(figures: [usize; N], ranges: &str) -> bool {
    let ranges: Vec<_> = ranges.split_whitespace().collect();
    ranges.len() == N
        && figures.into_iter().zip(ranges).all(|(figure, range)| {
            let (low, high) = range.split_once('-').unwrap_or((range, range));
            let [low, high] = [low, high].map(|text| text.parse::<usize>().unwrap());
            figure.abs_diff(figure.clamp(low, high)) <= high - low
        })
}

fn format_range(figures: impl Iterator<Item = usize> + Clone) -> String {
    let low = figures.clone().min().unwrap();
    let high = figures.max().unwrap();
    if low == high {
        low.to_string()
    } else {
        format!("{low}-{high}")
    }
}
