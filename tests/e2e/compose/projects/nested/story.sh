mkdir -p app/static site
echo one | tee app/code app/static/shipped >site/index
compose --profile worker up -d
inside worker sh -c 'echo worker | tee /logs/a /version/a >/uploads/a'
inside app sh -c 'echo app | tee /app/logs/b /app/static/b >/data/v1.2/b'
inside app grep -r . /app /data /site | sort
inside worker grep -r . /logs /static /version /uploads | sort

# A local edit arrives, and keeps what a task has changed.
inside app sh -c 'touch /app/installed; chown 7:8 /app /app/code; chmod 600 /app/code'
echo two >app/code
compose --profile worker up -d
inside app sh -c 'cat /app/code; stat -c "%n %u:%g %a" /app /app/code /app/installed'

# The data stays when one inner mount goes and another one comes.
inside app sh -c 'mkdir /app/cache; echo cached >/app/cache/a'
compose --profile worker down
compose --profile late up -d
inside late cat /cache/a
inside app grep -r . /app /data /site | sort

compose up -d broken || echo "an unknown user fails"
compose up -d broken || echo "and fails again"
compose --profile late --profile broken down -v
