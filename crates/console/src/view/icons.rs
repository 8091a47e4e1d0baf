//! Line icons on a grid of 16 by 16 units.

use maud::{Markup, Render, html};

/// A decorative icon in the color of the surrounding text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is named for its picture")]
pub enum Icon {
    Grid,
    Servers,
    Layers,
    People,
    Tray,
    Braces,
    Table,
    Arrows,
    Plug,
    Person,
    Shield,
    Gauge,
    Pulse,
    Clock,
    History,
    Search,
    Plus,
    Copy,
    Check,
    Warning,
    Info,
    Contrast,
    Lock,
    Exit,
    Close,
}

impl Icon {
    fn path(self) -> &'static str {
        match self {
            Self::Grid => "M2.5 2.5h4.2v5.5H2.5zM9.3 2.5h4.2v3H9.3zM9.3 8h4.2v5.5H9.3zM2.5 10.5h4.2v3H2.5z",
            Self::Servers => "M2.5 2.5h11V7h-11zM2.5 9h11v4.5h-11zM5 4.7v.1M5 11.2v.1",
            Self::Layers => "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
            Self::People => {
                "M6 3a2.2 2.2 0 1 0 .01 0M2 13a4 3.5 0 0 1 8 0M11 3a2.3 2.3 0 0 1 0 4M12 10q2 1 2 3"
            }
            Self::Tray => "M2 9.5 4 3h8l2 6.5V13H2zM2 9.5h3.5l1 1.5h3l1-1.5H14",
            Self::Braces => "M6 2.5H4.5v4L2.5 8l2 1.5v4H6M10 2.5h1.5v4l2 1.5-2 1.5v4H10",
            Self::Table => "M2.5 3h11v10h-11zM2.5 6.3h11M2.5 9.7h11M6.5 6.3V13",
            Self::Arrows => "M2.5 5h11L11 2.5M13.5 11h-11L5 13.5",
            Self::Plug => "M6 2v3M10 2v3M4 5h8v2.5a4 4 0 0 1-8 0zM8 11.5V14",
            Self::Person => "M8 2.5a2.5 2.5 0 1 0 .01 0M3 13.5a5 3.8 0 0 1 10 0",
            Self::Shield => "M8 1.8l5 1.9V8q0 4.2-5 6.2Q3 12.2 3 8V3.7zM6 8l1.5 1.5L10 6.5",
            Self::Gauge => "M3.2 12.8a6 6 0 1 1 9.6 0zM8 9.5l2.5-3",
            Self::Pulse => "M1.5 8.5h3l2-5.5 3 10 2-4.5h3",
            Self::Clock => "M8 2a6 6 0 1 0 .01 0M8 5v3.2l2 1.3",
            Self::History => "M2.6 9a5.5 5.5 0 1 0 .9-4.2L2.5 6M2.5 3v3h3M8 5.2V8l2 1.3",
            Self::Search => "M7 2.5a4.5 4.5 0 1 0 .01 0M10.4 10.4L14 14",
            Self::Plus => "M8 3v10M3 8h10",
            Self::Copy => "M6 6h7.5v7.5H6zM10 3.5v-1H2.5V10h1",
            Self::Check => "M8 2a6 6 0 1 0 .01 0M5.5 8.2l1.8 1.8 3.2-3.8",
            Self::Warning => "M8 2.2l6.3 11H1.7zM8 6.5v3M8 11.4v.1",
            Self::Info => "M8 2a6 6 0 1 0 .01 0M8 7.5V11M8 5.2v.1",
            Self::Contrast => "M8 2a6 6 0 1 0 .01 0M8 2v12M8 5h5M8 8h6M8 11h5",
            Self::Lock => "M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2",
            Self::Exit => "M6.5 2.5H3v11h3.5M6.5 8h7M11 5.5L13.5 8 11 10.5",
            Self::Close => "M4 4l8 8M12 4l-8 8",
        }
    }
}

impl Render for Icon {
    fn render(&self) -> Markup {
        html! { svg.icon viewBox="0 0 16 16" aria-hidden="true" { path d=(self.path()) {} } }
    }
}
