//! Draws a chart as inline SVG with `plotters`. The browser renders the text, so no font is needed.

use anyhow::Result;
use plotters::coord::ranged1d::{DefaultFormatting, KeyPointHint};
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;
use std::ops::Range;

const SIZE: (u32, u32) = (860, 340);
const COLOURS: [RGBColor; 8] = [
    RGBColor(0x1f, 0x5f, 0xa8),
    RGBColor(0xc0, 0x39, 0x2b),
    RGBColor(0x2e, 0x8b, 0x57),
    RGBColor(0x8e, 0x44, 0xad),
    RGBColor(0xd6, 0x89, 0x10),
    RGBColor(0x16, 0xa2, 0xb8),
    RGBColor(0x7f, 0x6a, 0x4d),
    RGBColor(0x55, 0x55, 0x55),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scale {
    Linear,
    /// Values that are not positive are left out.
    Log,
}

#[derive(Clone, Copy, Debug)]
pub struct Axis {
    pub label: &'static str,
    pub format: fn(f64) -> String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mark {
    Line,
    Dots,
    /// Each bar extends from its point to the x of the next point.
    Bars,
}

#[derive(Clone, Debug)]
pub struct Series {
    pub name: String,
    pub mark: Mark,
    pub points: Vec<(f64, f64)>,
}

/// A chart whose y axis is logarithmic.
#[derive(Clone, Debug)]
pub struct Chart {
    pub x: Axis,
    pub x_scale: Scale,
    pub y: Axis,
    pub series: Vec<Series>,
}

impl Chart {
    /// The chart as an `<svg>` element.
    pub fn svg(mut self) -> Result<String> {
        for series in &mut self.series {
            series.points.retain(|&(x, y)| self.x_scale.shows(x) && Scale::Log.shows(y));
        }
        let points = || self.series.iter().flat_map(|series| &series.points);
        let x = self.x_scale.range(points().map(|point| point.0));
        // The axis begins below the lowest value, so that a bar of height 1 is visible.
        let y = Scale::Log.range(points().flat_map(|point| [point.1 * 0.9, point.1]));
        let x = match self.x_scale {
            Scale::Linear => XCoord::Linear(x.into()),
            Scale::Log => XCoord::Log(x.log_scale().into()),
        };
        self.draw(x, y)
    }

    fn draw(&self, x: XCoord, y: Range<f64>) -> Result<String> {
        let mut svg = String::new();
        let bottom = y.start;
        {
            let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
            let mut chart = ChartBuilder::on(&area)
                .margin(10)
                .margin_right(40)
                .x_label_area_size(40)
                .y_label_area_size(70)
                .build_cartesian_2d(x, y.log_scale())?;
            chart
                .configure_mesh()
                .label_style(("sans-serif", 14))
                .light_line_style(TRANSPARENT)
                .x_desc(self.x.label)
                .y_desc(self.y.label)
                .x_label_formatter(&|x| (self.x.format)(*x))
                .y_label_formatter(&|y| (self.y.format)(*y))
                .draw()?;
            for (series, colour) in self.series.iter().zip(COLOURS.into_iter().cycle()) {
                let points = series.points.iter().copied();
                let bar =
                    |pair: &[(f64, f64)]| Rectangle::new([pair[0], (pair[1].0, bottom)], colour.mix(0.5).filled());
                let drawn = match series.mark {
                    Mark::Line => chart.draw_series([PathElement::new(series.points.clone(), colour)])?,
                    Mark::Dots => chart.draw_series(points.map(|point| Circle::new(point, 3, colour.filled())))?,
                    Mark::Bars => chart.draw_series(series.points.windows(2).map(bar))?,
                };
                drawn.label(&series.name).legend(move |(x, y)| Circle::new((x + 10, y), 4, colour.filled()));
            }
            chart
                .configure_series_labels()
                .position(SeriesLabelPosition::UpperLeft)
                .label_font(("sans-serif", 14))
                .background_style(WHITE.mix(0.8))
                .draw()?;
            area.present()?;
        }
        Ok(svg)
    }
}

/// One type for both scales, because `plotters` compiles the whole chart for each type of axis.
enum XCoord {
    Linear(RangedCoordf64),
    Log(LogCoord<f64>),
}

impl Ranged for XCoord {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, limit: (i32, i32)) -> i32 {
        match self {
            Self::Linear(coord) => coord.map(value, limit),
            Self::Log(coord) => coord.map(value, limit),
        }
    }

    fn key_points<H: KeyPointHint>(&self, hint: H) -> Vec<f64> {
        match self {
            Self::Linear(coord) => coord.key_points(hint),
            Self::Log(coord) => coord.key_points(hint),
        }
    }

    fn range(&self) -> Range<f64> {
        match self {
            Self::Linear(coord) => coord.range(),
            Self::Log(coord) => coord.range(),
        }
    }
}

impl Scale {
    fn shows(self, value: f64) -> bool {
        value.is_finite() && (self == Self::Linear || value > 0.0)
    }

    /// A range that is never empty and covers `values`: from zero, or over whole decades.
    fn range(self, values: impl Iterator<Item = f64>) -> Range<f64> {
        let extremes = values.map(|value| (value, value)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        let (min, max) = extremes.unwrap_or((1.0, 10.0));
        match self {
            Self::Linear => 0.0..max.max(1.0),
            Self::Log => {
                let low = min.log10().floor();
                10_f64.powf(low)..10_f64.powf(max.log10().ceil().max(low + 1.0))
            }
        }
    }
}
