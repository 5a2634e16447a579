import time, pytest, subprocess, sys, signal
from tests.lab.site import *
from tests.lab.test_backup_lab import COMMON_SETTINGS

pytestmark = pytest.mark.timeout(2000)


@pytest.mark.parametrize("mode", ["sentinel", "cluster"])
def test_lost(fresh_lab, tmp_path, mode):
    lab = fresh_lab(["a11", "a12", "a13", "a14"])
    site = Site.at(lab, tmp_path)
    site.write(f"mode: {mode}\n{COMMON_SETTINGS}", only=["a11", "a12", "a13"])
    site.apply()
    site.run("cli", "set", "a", "1").ok()
    lab.power_cut("a11")
    site.write(f"mode: {mode}\n{COMMON_SETTINGS}", only=["a14", "a12", "a13"])

    def show(w):
        print("=====", w)
        r = site.run("status")
        print(r.stdout)
        print(site.status().get("next"), flush=True)

    show("edited")
    for lines in (1, 6, 6):
        p = lab.popen(
            [sys.executable, "-m", "redkeep", "apply", "--lost", "a11", "--yes"],
            cwd=tmp_path,
            env=site.run.variables(None),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        n = 0
        for line in p.stdout:
            print(">", line, end="")
            if lab.exec("a12", "flock -n /var/lib/redkeep/shop/operator.lock true", check=False).returncode:
                n += 1
            if n >= lines:
                break
        time.sleep(1)
        p.kill()
        p.wait()
        time.sleep(3)
        show("killed")
    r = site.run("apply", "--yes")
    print(r.transcript)
