mkdir -p app/static site spool/q
echo one | tee app/code app/static/shipped spool/q/1 >site/index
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

# The data stays when inner and outer mounts go, and other inner ones come.
inside app sh -c 'mkdir /app/cache; echo cached >/app/cache/a'
inside app sh -c 'mkdir -p /app/tmp/x/y; chown -R 33 /app/tmp'
inside db sh -c 'echo row >/db/a; rm /q/1; mkdir /q/done'
compose --profile worker down
compose --profile late up -d
inside late cat /cache/a
inside late stat -c "%n %u" /scratch /scratch/x/y
inside db sh -c 'cat /db/a; ls /q; echo later >/db/b'
inside app grep -r . /app /data /site | sort

# The outer mounts come back.
compose --profile late down
compose up -d db backup
inside db find /db /q | sort
inside backup find /store /spool | sort

compose up -d broken || echo "an unknown user fails"
compose up -d broken || echo "and fails again"
compose --profile worker --profile broken down -v
