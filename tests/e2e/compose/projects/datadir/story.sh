compose up -d --wait
inside redis redis-cli set answer 42
inside redis sh -c 'echo second >>/notes.txt'
MEMORY=20mb compose up -d --wait
inside redis sh -c 'redis-cli get answer; redis-cli config get maxmemory'
compose down -v
compose up -d --wait
inside redis sh -c 'redis-cli get answer; cat /notes.txt'
compose down
