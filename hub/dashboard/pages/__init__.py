"""The dashboard's pages and their templates.

`render_page` is pure: it builds the page for a URL from one fleet snapshot. Every
template escapes text from devices and users.
"""

from hub.dashboard.pages.rendering import RenderedPage
lazy from hub.dashboard.pages.router import render_page

__all__ = ["RenderedPage", "render_page"]
