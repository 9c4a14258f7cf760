"""The examples in the `--help` of the most used commands."""

# Command → the arguments of each example, and what it does.
EXAMPLES = {
    "deploy": {
        "": "the project in this folder",
        "web.toml --yes": "without confirmation",
        "compose.yaml --on n1 --watch": "after every edit",
    },
    "plan": {"web.toml": "preview a deploy", "--site berlin": "only one site"},
    "apply": {"production": "every changed manifest", "production --prune": "also delete"},
    "status": {"": "what needs attention", "-o json": "everything, for scripts"},
    "ps": {"shop --watch": "follow one deployment", "-l site=berlin -o wide": "one site in detail"},
    "get nodes": {"-l role=till": "devices with a label", "--watch": "see devices join"},
    "get inventory": {"--image nginx:1.25": "where an image runs", "--csv": "for a spreadsheet"},
    "logs": {
        "shop/web -f": "follow a workload",
        "shop --since 1h": "a whole deployment",
        "n1 --system -u edge-node": "a device's journal",
    },
    "events": {"--since 2h": "recent events", "-f -l site=berlin": "follow one site"},
    "top": {"--sort memory": "the fullest devices first", "shop": "a deployment's replicas"},
    "exec": {"-it shop/db -- sh": "open a shell", "shop/web.2 -- ls /data": "in one replica"},
    "cp": {
        "shop/db:/data/sales.db .": "download",
        "prices.csv shop/db:/data": "upload",
        "volume/shop/data:/prices.csv . --from yesterday": "from a backup",
    },
    "volumes browse": {
        "shop/data": "its backups",
        "shop/data:/docs --from latest": "the files in one",
    },
    "port-forward": {"shop/db 5432": "the same local port", "shop/web.1 8080:80": "another one"},
    "restart": {"shop/web": "each replica in turn", "shop/web.2 --recreate": "a new container"},
    "scale": {"shop/web 3": "until the next deploy"},
    "run": {"shop/report~rome": "at one site", "shop/report --all": "every replica"},
    "rollout undo": {
        "shop": "the previous revision",
        "shop --to 4": "a particular one",
        "shop --now": "everywhere at once",
    },
    "import": {
        "k8s/ --site berlin": "a folder",
        "- --site berlin --secrets-into ../secrets": "from a pipe",
    },
    "secret set": {
        "shop/token --from-file token.txt": "for all sites",
        "shop/tls --site rome --from-file tls.pem": "for one",
    },
    "site remove": {"rome --save-to ~/rome --export": "offboard a customer"},
    "site import": {"sites.csv --dry-run": "the plan", "sites.csv --join-files join": "and tokens"},
    "token create": {
        "--site rome --print-join-command": "one device",
        "--site rome --uses 10 --file join.toml": "ten",
    },
    "node label": {"n1 role=till": "set a label", "n1 role-": "remove it"},
    "node network": {
        "n1 --proxy http://me@proxy:3128": "asks for a password",
        "n1 network.toml": "on an image",
    },
    "node replace": {
        "n1": "step by step",
        "n1 --file join.toml --no-wait": "finish it later",
    },
    "node ssh": {"root@n1": "open a shell", "root@n1 -- -i ops.key uptime": "run a command"},
    "node unlock": {
        "till-2": "unlock one device",
        "--site store-7": "after a power cut with a new address",
    },
    "node drain": {"n1 --wait": "before maintenance"},
}
