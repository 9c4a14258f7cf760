"""The read-only web dashboard that shows the fleet in a browser.

* `model` has its data, and `pages` and `parts` render it.
* `site_routes` serves the dashboard link of one site.
* `chart_loader` loads and caches the charts of application metrics.
"""
