mkdir many stated
(cd many && seq 50001 | xargs touch)
for directory in many stated; do
    echo rows >$directory/table && ln $directory/table $directory/link
    chown -R 70:71 $directory && chmod 700 $directory
    touch -d 2020-02-02T00:00:00Z $directory/table
done
compose up -d
inside --index 2 db sh -c 'stat -c "%n %a %u:%g" /many /stated; stat -c "%n %h %Y" /many/link /stated/link; ls /many | wc -l'
inside --index 1 db sh -c 'echo more | tee -a /many/table >>/stated/table'
compose down
compose up -d
inside --index 2 db cat /many/link /stated/link
compose down
