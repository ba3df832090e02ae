"""The split of the annotated clips by camera. Look at frames and choose settings on *tune* only; report both halves.

The split follows a rule that does not depend on any score, and must not change. Clips of one camera or scene
are in the same half in all sets. The three cameras that the bundled weights' training footage shows (highway, caviar1
and pets09-s2l1) went to *tune*. Then, set by set, each remaining camera went to the half with fewer clips, or to *tune*
at a tie: cameras with several clips first, the others in the order of the SHA-256 of their names.
"""

from __future__ import annotations

HALVES = {
    "tune": """
        birds caviar1 fall freeway highway peds
        canoe fixed_river zoominzoomout fixed_empty_yard
        flies-three pets09-s2l1 pets09-s2l2
        moving_drone_valley moving_red_kitchen_0 moving_red_kitchen_1 moving_red_kitchen_2 moving_rocky_trail
        bmx-trees camel car-roundabout cows dance-twirl dog drift-chicane drift-straight scooter-black soapbox
        dogs-jump flamingo
        cars2 cars4 cars6 gold-fish marple10 marple13 mbike-trick people2
        mot17-11 bolt
        flies-three-0 flies-three-1 pets09-s2l1-0 pets09-s2l1-1
    """,
    "check": """
        boats cavignal hallandmonitor highwayii ibmtest2
        office fixed_empty_office
        kitti-17 tud-campus mot17-02
        fixed_waving_tree moving_house_0 moving_house_1 moving_house_2 moving_house_3 moving_house_4
        blackswan breakdance car-shadow goat horsejump-high kite-surf libby motocross-jump paragliding-launch parkour
        bear boat
        cars1 cars9 marple1 marple3 marple9 marple12 tennis
        kitti-17-0 kitti-17-1 tud-campus-0 tud-campus-1
    """,
}
HALF_OF = {name: half for half, names in HALVES.items() for name in names.split()}
