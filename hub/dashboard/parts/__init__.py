"""Components of dashboard pages: headlines, problem list, rollout waves, charts, mesh diagram.

Each is built from the fleet snapshot and rendered by the templates in `hub.dashboard.pages`.
"""
