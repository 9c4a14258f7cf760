"""Components of dashboard pages: headlines, attention list, waves, charts, mesh.

Each is built from the fleet snapshot and rendered by the templates in
`hub.dashboard.pages`.
"""
