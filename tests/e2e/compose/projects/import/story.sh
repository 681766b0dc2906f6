mkdir many stated small
(cd many && seq 50001 | xargs touch)
for directory in many stated small; do
    echo rows >$directory/table && ln $directory/table $directory/link
    chown -R 70:71 $directory && chmod 700 $directory
    touch -d 2020-02-02T00:00:00Z $directory/table
done
compose up -d
inside --index 2 db sh -c 'stat -c "%n %a %u:%g" /many /stated; stat -c "%n %h %Y" /many/link /stated/link; ls /many | wc -l'
inside db stat -c "%n %h %Y" /small/link
before=$($COMPOSE ps -q db | sort)
touch small/table
compose up -d
[ "$($COMPOSE ps -q db | sort)" = "$before" ] && echo "a touch restarts nothing"
inside --index 1 db sh -c 'echo more | tee -a /many/table /small/table >>/stated/table'
compose down
compose up -d
inside --index 2 db cat /small/link /many/link /stated/link
compose down
