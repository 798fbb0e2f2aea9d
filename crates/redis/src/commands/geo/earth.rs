//! Points on a sphere, and their geohashes. A geohash interleaves 26 bits of each coordinate, so the points of a *cell* of the
//! grid have consecutive hashes. Distances are in metres.

use std::ops::Range;

const RADIUS: f64 = 6_372_797.560_856;
const LONGITUDE_MAX: f64 = 180.0;
/// The limit of the Web Mercator projection.
const LATITUDE_MAX: f64 = 85.051_128_78;
const BITS: u32 = 26;
const STEPS: i64 = 1 << BITS;
/// A search reads at most this many cells in each direction.
const CELLS_MAX: i64 = 4;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Rectangle { width: f64, height: f64 },
}

/// The number of the step of the grid that has a coordinate. It can lie outside the grid.
fn step_of(degrees: f64, max: f64) -> i64 {
    ((degrees + max) / (2.0 * max) * STEPS as f64).floor() as i64
}

fn interleave(longitude: i64, latitude: i64) -> u64 {
    let spread = |number: i64| {
        (0..BITS).fold(0, |all, bit| {
            all | (number.cast_unsigned() >> bit & 1) << (2 * bit)
        })
    };
    spread(longitude) << 1 | spread(latitude)
}

impl Point {
    pub(super) fn new(longitude: f64, latitude: f64) -> Option<Self> {
        (longitude.abs() <= LONGITUDE_MAX && latitude.abs() <= LATITUDE_MAX).then_some(Self {
            longitude,
            latitude,
        })
    }

    fn hash(self, latitude_max: f64) -> u64 {
        let step = |degrees, max| step_of(degrees, max).min(STEPS - 1);
        interleave(
            step(self.longitude, LONGITUDE_MAX),
            step(self.latitude, latitude_max),
        )
    }

    pub(super) fn score(self) -> f64 {
        self.hash(LATITUDE_MAX) as f64
    }

    /// The centre of the smallest cell with this score.
    pub(super) fn of_score(score: f64) -> Self {
        let centre = |hash: u64, max: f64| {
            let step =
                (0..u32::BITS).fold(0, |all, bit| all | (hash >> (2 * bit) & 1) << bit) as f64;
            let edge = |step: f64| -max + step / STEPS as f64 * (2.0 * max);
            ((edge(step) + edge(step + 1.0)) / 2.0).clamp(-max, max)
        };
        Self {
            longitude: centre(score as u64 >> 1, LONGITUDE_MAX),
            latitude: centre(score as u64, LATITUDE_MAX),
        }
    }

    /// The geohash of eleven letters that other programs use, whose latitudes reach the poles.
    pub(super) fn standard_hash(self) -> Vec<u8> {
        const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let hash = self.hash(90.0);
        (1..=10)
            .map(|letter| LETTERS[(hash >> (2 * BITS - 5 * letter) & 31) as usize])
            .chain(*b"0")
            .collect()
    }

    /// The haversine formula.
    pub(super) fn distance(self, other: Self) -> f64 {
        let half_sine =
            |one: f64, other: f64| ((other.to_radians() - one.to_radians()) / 2.0).sin();
        let (north, east) = (
            half_sine(self.latitude, other.latitude),
            half_sine(self.longitude, other.longitude),
        );
        if east == 0.0 {
            return RADIUS * (other.latitude.to_radians() - self.latitude.to_radians()).abs();
        }
        let cosines = self.latitude.to_radians().cos() * other.latitude.to_radians().cos();
        2.0 * RADIUS
            * (north * north + cosines * east * east)
                .sqrt()
                .min(1.0)
                .asin()
    }
}

impl Shape {
    /// The distance of a point from the centre, if the point lies within the shape.
    pub(super) fn distance_within(self, centre: Point, point: Point) -> Option<f64> {
        match self {
            Self::Circle { radius } => Some(centre.distance(point)).filter(|it| *it <= radius),
            Self::Rectangle { width, height } => {
                let corner = Point {
                    latitude: point.latitude,
                    ..centre
                };
                (corner.distance(centre) <= height / 2.0 && corner.distance(point) <= width / 2.0)
                    .then(|| centre.distance(point))
            }
        }
    }

    /// The scores of cells that cover the shape, in ascending order.
    pub(super) fn cells(self, centre: Point) -> Vec<Range<f64>> {
        let (east, north) = match self {
            Self::Circle { radius } => (radius, radius),
            Self::Rectangle { width, height } => (width / 2.0, height / 2.0),
        };
        let north = (north / RADIUS).to_degrees().min(180.0);
        // The shape spans the most degrees of longitude where it is nearest to a pole.
        let cosine = (centre.latitude.abs() + north)
            .min(LATITUDE_MAX)
            .to_radians()
            .cos();
        let half_sine = (east / RADIUS / 2.0).min(std::f64::consts::FRAC_PI_2).sin() / cosine;
        let east = (2.0 * half_sine.min(1.0).asin()).to_degrees();
        let steps = |degrees: f64, reach: f64, max| {
            [
                step_of(degrees - reach, max) - 1,
                step_of(degrees + reach, max) + 1,
            ]
        };
        let columns = steps(centre.longitude, east, LONGITUDE_MAX);
        let rows = steps(centre.latitude, north, LATITUDE_MAX).map(|it| it.clamp(0, STEPS - 1));
        let fits = |shift: &u32| {
            [columns, rows]
                .iter()
                .all(|[first, last]| (last >> shift) - (first >> shift) < CELLS_MAX)
        };
        let shift = (0..BITS).find(fits).unwrap_or(BITS);
        let corners = |[first, last]: [i64; 2]| {
            (first >> shift..=last >> shift).map(move |it| (it << shift).rem_euclid(STEPS))
        };
        let mut hashes = Vec::from_iter(
            corners(columns)
                .flat_map(|column| corners(rows).map(move |row| interleave(column, row))),
        );
        hashes.sort_unstable();
        hashes.dedup();
        hashes
            .into_iter()
            .map(|first| first as f64..(first + (1 << (2 * shift))) as f64)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_cells_cover_each_point_of_a_shape(
            (longitude, latitude) in (-180.0..180.0_f64, -85.0..85.0_f64),
            (east, north, scale) in (-1.0..1.0_f64, -1.0..1.0_f64, -5.0..2.6_f64),
        ) {
            let (centre, scale) = (Point { longitude, latitude }, f64::powf(10.0, scale));
            let longitude = (longitude + east * scale + 180.0_f64).rem_euclid(360.0) - 180.0;
            let score = Point { longitude, latitude: f64::clamp(latitude + north * scale, -85.0, 85.0) }.score();
            let point = Point::of_score(score);
            let corner = Point { latitude: point.latitude, ..centre };
            let rectangle = Shape::Rectangle { width: 2.0 * corner.distance(point), height: 2.0 * corner.distance(centre) };
            for shape in [Shape::Circle { radius: centre.distance(point) }, rectangle] {
                prop_assert!(shape.distance_within(centre, point).is_some());
                prop_assert_eq!(shape.cells(centre).iter().filter(|it| it.contains(&score)).count(), 1);
            }
        }
    }
}
